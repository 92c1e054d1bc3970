//! Children and retries must not depend on how soon dkron stores a result, or on a node's clock.

use super::*;

/// The same execution on a node whose clock is 40 s slow.
fn slow(run: Execution) -> Execution {
    let lag = SignedDuration::from_secs(40);
    Execution { started_at: run.started_at - lag, finished_at: run.finished_at.map(|end| end - lag), ..run }
}

fn may_be_caught_up(case: &Case) -> Vec<bool> {
    case.check().misses.iter().map(|miss| miss.stamp.is_some()).collect()
}

#[test]
fn a_child_is_due_if_its_parents_result_appears_behind_the_mark() {
    for parent in [[finished(-20, 1)], [slow(finished(3, 1))]] {
        let case = |own| Case { new_result: parent[0].ended_at(), ..Case::child(own, &parent) };
        assert_eq!(may_be_caught_up(&case(vec![]).logged("s", &[(5, NoNode)])), [true]);
        assert_eq!(case(vec![slow(finished(5, 1))]).result(), "");

        let mark = Case { until: 10, now: 12, ..case(vec![]) }.check().mark;
        let next_leader = Case { mark, from: 10, new_result: None, gaps: vec![gap(20, 60)], ..case(vec![]) };
        assert_eq!(next_leader.logged("as", &[]).result(), "1 0-0 NoScheduler");
    }
}

#[test]
fn a_retry_is_due_if_the_failure_appears_behind_the_mark() {
    for attempt in [failed(-20, 1), slow(failed(3, 1))] {
        let case =
            Case { new_result: attempt.ended_at(), ..Case::new(Job { retries: 1, ..job("@manually") }, [attempt]) };
        assert_eq!(case.logged("s", &[(8, Sent), (55, Unreachable), (55, Failed)]).result(), "1 0-0 NodeGone");
    }
}

#[test]
fn a_retry_on_a_slow_node_is_not_taken_for_the_next_run() {
    let retry = Execution { attempt: 2, group: running(20).group, ..finished(42, 1) };
    let case = Case::new(Job { retries: 1, ..job("20,40 0 0 * * *") }, [failed(20, 20), retry].map(slow));
    assert_eq!(case.logged("as", &[(40, NoNode), (42, Sent), (42, Received)]).result(), "1 40-40 NoNode");
}

#[test]
fn a_skip_is_right_between_the_runs_of_a_chain() {
    let case = |run| Case::new(forbid("50 0 0 * * *"), [run]);
    for run in [finished(30, 19), failed(30, 19), slow(finished(30, 19))] {
        assert_eq!(Case { dispatched: vec![run.clone()], ..case(run) }.logged("as", &[(50, Skipped)]).result(), "");
    }
    let after_a_crash = |descendants| {
        let history = Some(History { own: vec![finished(30, 19)], descendants, ..History::default() });
        Case { history, gaps: vec![gap(60, 90)], ..case(running(0)) }.logged("as", &[]).result()
    };
    assert_eq!(after_a_crash(vec![finished(51, 1)]), "");
    for by_hand in [vec![finished(95, 1)], vec![finished(49, 0), finished(55, 1)]] {
        assert_eq!(after_a_crash(by_hand), "1 50-50 NoScheduler");
    }
}

#[test]
fn a_run_without_a_due_time_that_dkron_gave_up_on_is_reported_once_and_never_started() {
    let case = |lines| Case::child(vec![], &[]).logged("s", lines);
    for lines in [&[(50, NoNode)][..], &[(3, Sent), (50, Unreachable), (50, Failed)]] {
        assert_eq!(may_be_caught_up(&case(lines)), [false]);
        assert_eq!(Case { from: 60, ..case(lines) }.result(), "");
    }
    assert_eq!(case(&[(3, Sent), (3, Sent), (50, Unreachable)]).result(), "", "it has reached its other node");
    assert_eq!(case(&[(3, Sent), (5, Failed)]).result(), "", "a notification has failed");
}
