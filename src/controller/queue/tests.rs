use std::iter;

use super::*;

const START: Moment = Moment(1_000);

fn listed(version: u64) -> Priority {
    Priority::Listed(Reverse(version))
}

/// A queue just after a restart, in which namespace `old-N` has the resource version N.
fn after_restart(namespaces: u64) -> Queue {
    let mut queue = Queue::default();
    for version in 0..namespaces {
        queue.request(&format!("old-{version}"), listed(version), START);
    }
    queue
}

fn start_all(queue: &mut Queue, now: Moment) -> Vec<String> {
    iter::from_fn(|| queue.start_next(now)).collect()
}

fn failure(cause: &str) -> Failure {
    Failure { attempt: "apply Service dkron".into(), cause: cause.into() }
}

fn failed(cause: &str) -> Reconciled {
    Reconciled { requeue_soon: false, failure: Some(failure(cause)) }
}

/// What the queue did after one reconcile.
struct Round {
    change: Option<HealthChange>,
    /// The delay until the next reconcile.
    seconds: u64,
}

/// Runs the next reconcile as soon as it is due.
fn reconcile(queue: &mut Queue, outcome: Reconciled) -> Round {
    let now = queue.next_start().unwrap();
    let namespace = queue.start_next(now).unwrap();
    let change = queue.finish(&namespace, outcome, 0.0, now);
    Round { change, seconds: queue.entries[&namespace].due.unwrap().at.since(now).as_secs() }
}

#[test]
fn a_resync_starts_with_the_newest_objects_and_leaves_room_for_changes() {
    let mut queue = after_restart(2000);
    queue.request("old-7", listed(5000), START);
    queue.request("old-7", listed(1), START);
    assert_eq!(start_all(&mut queue, START), ["old-7", "old-1999", "old-1998", "old-1997"]);
    assert_eq!(queue.next_start(), None, "nothing can start until a reconcile ends");

    for (offset, name) in (1..).zip(["e", "d", "old-3", "b", "a"]) {
        queue.request(name, Priority::Urgent, Moment(START.0 + offset));
    }
    let later = START + Duration::from_secs(1);
    assert_eq!(start_all(&mut queue, later), ["old-3", "e", "d", "b"]);
    assert_eq!(queue.backlog(later), Backlog { waiting: 1996, failing: 0 });
    queue.skip("e");
    assert_eq!(start_all(&mut queue, later), ["a"]);
}

#[test]
fn urgent_work_does_not_stop_a_resync() {
    let mut queue = after_restart(1);
    for name in ["a", "b", "c", "d", "e"] {
        queue.request(name, Priority::Urgent, START);
    }
    assert_eq!(start_all(&mut queue, START), ["a", "b", "c", "d", "old-0"]);
}

#[test]
fn a_relist_does_not_demote_a_rollout() {
    let mut queue = after_restart(1);
    reconcile(&mut queue, Reconciled { requeue_soon: true, failure: None });
    queue.request("other", listed(9), START);
    queue.request("old-0", listed(0), START);
    assert_eq!(start_all(&mut queue, START), ["old-0", "other"]);
}

#[test]
fn a_change_during_a_reconcile_causes_exactly_one_more() {
    let mut queue = after_restart(1);
    assert_eq!(start_all(&mut queue, START), ["old-0"]);
    queue.request("old-0", Priority::Urgent, START);
    queue.request("old-0", Priority::Urgent, START);
    assert_eq!(queue.start_next(START), None);
    queue.finish("old-0", Reconciled::default(), 0.0, START);
    assert_eq!(queue.next_start(), Some(START));
    assert_eq!(reconcile(&mut queue, Reconciled::default()).seconds, 120);
}

#[test]
fn a_failing_namespace_backs_off_and_is_reported_once() {
    let mut queue = after_restart(1);
    let rounds: Vec<_> = (0..100).map(|_| reconcile(&mut queue, failed("range is full"))).collect();
    let delays: Vec<_> = rounds.iter().map(|round| round.seconds).collect();
    assert_eq!(delays[..8], [1, 2, 4, 8, 16, 32, 64, 120]);
    assert_eq!(delays[99], 120);
    let changes: Vec<_> = rounds.into_iter().filter_map(|round| round.change).collect();
    assert_eq!(changes, [HealthChange::Failing(failure("range is full"))]);
    assert_eq!(queue.backlog(START).failing, 1);

    assert_eq!(reconcile(&mut queue, failed("quota")).change, Some(HealthChange::Failing(failure("quota"))));
    assert_eq!(reconcile(&mut queue, Reconciled::default()).change, Some(HealthChange::Recovered));
    assert_eq!(queue.backlog(START).failing, 0);
    assert_eq!(reconcile(&mut queue, failed("quota")).seconds, 1);
}

#[test]
fn a_change_a_rollout_or_another_failure_overrides_the_backoff() {
    let mut queue = after_restart(1);
    for _ in 0..10 {
        reconcile(&mut queue, failed("quota"));
    }
    assert_eq!(reconcile(&mut queue, Reconciled { requeue_soon: true, ..failed("quota") }).seconds, 2);
    queue.request("old-0", Priority::Urgent, START);
    assert_eq!(queue.next_start(), Some(START));
    let another = Failure { attempt: "list pods".into(), cause: "timeout".into() };
    assert_eq!(reconcile(&mut queue, Reconciled { requeue_soon: false, failure: Some(another) }).seconds, 1);
}

#[test]
fn only_the_first_retries_of_a_change_overtake_a_resync() {
    let mut queue = after_restart(100);
    queue.request("new", Priority::Urgent, START);
    let mut now = START;
    for _ in 0..=MAX_URGENT_RETRIES {
        assert_eq!(queue.start_next(now).as_deref(), Some("new"));
        queue.finish("new", failed("timeout"), 1.0, now);
        now = now + Duration::from_secs(60);
    }
    assert_eq!(queue.start_next(now).as_deref(), Some("old-99"));
}

#[test]
fn many_namespaces_are_resynced_less_often() {
    let interval = |namespaces| reconcile(&mut after_restart(namespaces), Reconciled::default()).seconds;
    assert_eq!([200, 1000, 5000].map(interval), [120, 250, 480]);
}
