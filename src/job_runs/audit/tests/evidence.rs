//! An execution can be absent for other reasons than a miss.

use super::*;
use crate::job_runs::report::NeverRuns;

const DAY: i64 = 86_400;

/// The job that is due at second 50, after dkron has moved its `next` on to tomorrow.
fn attempted() -> Job {
    Job { next: Some(at(DAY + 50)), ..at_50() }
}

fn healthy(job: Job, executions: impl IntoIterator<Item = Execution>) -> Case {
    Case { nodes: nodes(&[(0, "ab"), (195, "ab")]), ..Case::new(job, executions) }
}

/// One of two nodes fails at about second 50.
fn with_failed_node(job: Job, executions: impl IntoIterator<Item = Execution>) -> Case {
    Case { nodes: nodes(&[(0, "ab"), (53, "ab"), (58, "Ab"), (195, "Ab")]), ..Case::new(job, executions) }
}

fn without_nodes(job: Job) -> Case {
    Case { nodes: nodes(&[(0, ""), (195, "")]), ..Case::new(job, []) }
}

#[test]
fn a_result_shows_a_run_whose_execution_was_erased_with_another_job() {
    let job = || Job { success_count: 1, last_success: Some(at(51)), ..attempted() };
    assert_eq!([healthy(job(), []).result(), with_failed_node(job(), []).result()], ["", ""]);
}

#[test]
fn a_job_that_was_cleared_or_created_again_has_missed_nothing_if_dkron_sent_its_run() {
    assert_eq!(healthy(Job { has_status: true, ..attempted() }, []).result(), "");
    assert_eq!(Case { change: Some(Change::LostResults), ..healthy(attempted(), []) }.result(), "");
    assert_eq!(healthy(attempted(), []).result(), "");

    assert_eq!(healthy(attempted(), [finished(-DAY, 1)]).result(), "1 50-50 NoCause", "nothing was erased");
    assert_eq!(healthy(Job { next: Some(at(50)), ..at_50() }, []).result(), "1 50-50 NoCause", "it was not sent");
    assert_eq!(Case { change: Some(Change::Tags), ..healthy(attempted(), []) }.result(), "1 50-50 TagsChanged");
}

#[test]
fn an_erased_history_needs_a_cause_that_is_certain() {
    let cleared = || Job { has_status: true, ..attempted() };
    assert_eq!(with_failed_node(cleared(), [finished(-DAY, 1)]).result(), "1 50-50 NodeGone");
    assert_eq!(with_failed_node(cleared(), []).result(), "1 50-50 HistoryErased");
    let created_again = Case { change: Some(Change::LostResults), ..with_failed_node(attempted(), []) };
    assert_eq!(created_again.result(), "1 50-50 HistoryErased");

    assert_eq!(without_nodes(cleared()).result(), "1 50-50 NoNode");
    let in_gap = |job, start| Case { gaps: vec![gap(start, 90)], ..Case::new(job, []) }.result();
    assert_eq!([in_gap(cleared(), 10), in_gap(cleared(), 40)], ["1 50-50 NoScheduler", "1 50-50 HistoryErased"]);
    assert_eq!(in_gap(Job { next: Some(at(50)), ..cleared() }, 40), "1 50-50 NoScheduler");
    let gaps = vec![Gap { was_stop_seen: false, ..gap(10, 90) }];
    assert_eq!(
        Case { gaps, ..Case::new(cleared(), []) }.result(),
        "1 50-50 HistoryErased",
        "only the heartbeats ended"
    );
}

#[test]
fn an_outage_is_certain_even_if_the_next_scheduler_started_at_once() {
    let result =
        |gap| Case { gaps: vec![gap], change: Some(Change::LostResults), ..Case::new(attempted(), []) }.result();
    let fast = || Gap { idle_at: None, ..gap(10, 90) };
    assert_eq!(result(fast()), "1 50-50 NoScheduler");
    assert_eq!(result(Gap { end: at(51), ..fast() }), "1 50-50 HistoryErased");
    assert_eq!(result(Gap { was_stop_seen: false, is_history_lost: true, ..fast() }), "1 50-50 NoScheduler");
}

#[test]
fn the_loss_of_the_disks_casts_no_doubt_on_a_run_that_was_due_after_it() {
    let case = |is_history_lost| Case {
        mark: JobMark { period_start: Some(at(-210)), ..JobMark::default() },
        change: Some(Change::LostResults),
        gaps: vec![Gap { is_history_lost, ..gap(20, 88) }],
        ..Case::new(Job { next: Some(at(387)), ..job("@every 300s") }, [])
    };
    assert_eq!([case(true).result(), case(false).result()], ["1 90-90 PeriodRestarted", "1 90-90 HistoryErased"]);
}

#[test]
fn a_run_that_was_due_after_a_backup_is_unknown() {
    let restored = |job| Case { restored_at: Some(at(85)), gaps: vec![gap(10, 90)], ..Case::new(job, []) };
    assert_eq!(restored(job("*/30 * * * * *")).result(), "2 30-60 Restored, 1 90-90 NoScheduler");
    let periodic = Case { until: 185, now: 400, ..restored(job("@every 3m")) };
    assert_eq!(periodic.result(), "1 180-180 Restored", "it may have run at second 80");
}

#[test]
fn the_period_of_an_every_job_outlasts_its_executions() {
    let case = |executions: &[Execution], from| Case {
        mark: JobMark { period_start: Some(at(-1000)), ..JobMark::default() },
        from,
        until: from + 100,
        now: from + 600,
        gaps: vec![gap(20, 90)],
        ..Case::new(job("@every 300s"), executions.to_vec())
    };
    // The volume is from a snapshot that lacks the runs at -400 and -100, or there is no volume.
    for executions in [&[finished(-700, 1)][..], &[]] {
        assert_eq!([case(executions, 0).result(), case(executions, 150).result()], ["", "1 200-200 PeriodRestarted"]);
    }
    let period_start = |executions| case(executions, 0).check().mark.period_start;
    let (in_phase, by_hand) = ([finished(-99, 1)], [finished(10, 1)]);
    assert_eq!([period_start(&in_phase), period_start(&by_hand)], [Some(at(-1000)), Some(at(10))]);
}

#[test]
fn an_every_job_that_is_saved_again_has_missed_nothing_and_is_named_if_it_never_runs() {
    let saved = |until| Case { until, now: until + 60, ..healthy(Job { next: Some(at(60)), ..job("@every 1m") }, []) };
    let finding = |case: Case| (case.result(), case.check().mark.never_runs);
    assert_eq!(finding(saved(100)), (String::new(), None));
    assert_eq!(finding(saved(125)), (String::new(), Some(NeverRuns::SavedTooOften)));

    let later = || Case { mark: saved(125).check().mark, from: 125, ..saved(140) };
    assert_eq!(later().check().mark.never_runs, Some(NeverRuns::SavedTooOften));
    assert_eq!(Case { job: Job { next: Some(at(190)), ..job("@every 1m") }, ..later() }.check().mark.never_runs, None);
    assert_eq!(Case { nodes: nodes(&[(0, ""), (150, "")]), ..saved(100) }.result(), "");
}

#[test]
fn a_run_by_hand_does_not_hide_the_cause_of_an_every_jobs_next_run() {
    // dkron's own period ends at second 50, and the one that the run by hand has begun at second 90.
    let job = Job { next: Some(at(350)), ..job("@every 5m") };
    assert_eq!(with_failed_node(job, [finished(-210, 1)]).result(), "1 90-90 NodeGone");
}

#[test]
fn a_one_off_job_is_only_due_if_it_was_created_before_its_time() {
    let new =
        |next| Case { change: Some(Change::New), ..without_nodes(Job { next, ..job(&format!("@at {}", at(50))) }) };
    assert_eq!((&*new(Some(at(50))).result(), new(Some(at(50))).check().mark.never_runs), ("1 50-50 NoNode", None));
    assert_eq!((&*new(None).result(), new(None).check().mark.never_runs), ("", Some(NeverRuns::CreatedTooLate)));
    assert_eq!(Case { gaps: vec![gap(10, 90)], ..new(None) }.result(), "1 50-50 JobWasNew", "a replay resets `next`");
}

#[test]
fn a_due_time_that_dkrons_next_skips_is_not_missed() {
    let before = |job| Case { until: 10, now: 15, ..healthy(job, []) }.check().mark;
    let mark = before(attempted());
    assert_eq!(Case { mark, from: 10, ..healthy(attempted(), [finished(-DAY, 1)]) }.result(), "");
    assert_eq!(Case { mark, from: 10, ..without_nodes(attempted()) }.result(), "1 50-50 DkronDisagrees");

    let left_over = Job { next: Some(at(90 * DAY + 50)), ..at_50() };
    assert_eq!(before(left_over), JobMark::default(), "its `starts_at` has been removed");

    // A new job's `next` ignores its time zone.
    let in_tokyo = Job { timezone: "Asia/Tokyo".into(), next: Some(at(9 * 3600 + 50)), ..job("50 0 9 * * *") };
    assert_eq!([before(in_tokyo), before(Job { next: Some(at(50)), ..at_50() })], [JobMark::default(); 2]);
}

#[test]
fn a_run_whose_timer_is_late_after_a_step_of_the_clock_is_left_to_dkron() {
    assert_eq!(without_nodes(Job { next: Some(at(50)), ..at_50() }).result(), "1 50-50 NoCause");
}

#[test]
fn a_run_is_undecided_for_as_long_as_dkron_may_retry_its_dispatch() {
    let result = |now| Case { dispatch_limit: 179, now, ..with_failed_node(attempted(), []) }.result();
    assert_eq!([result(228), result(229)], ["50?", "1 50-50 NodeGone"]);
}

#[test]
fn a_node_whose_port_is_blocked_is_a_cause_although_serf_lists_it() {
    let result = |second| {
        let mut case = healthy(attempted(), []);
        case.nodes.record_unreachable("a", at(second));
        case.result()
    };
    assert_eq!([result(53), result(90)], ["1 50-50 NodeGone", ""]);
}

#[test]
fn a_dead_server_is_the_cause_for_a_skipped_forbid_job_on_other_nodes() {
    let result = |concurrency| {
        let json =
            serde_json::json!({"schedule": "50 0 0 * * *", "tags": {"pool": "workers"}, "concurrency": concurrency});
        let job = Job { next: Some(at(50)), ..serde_json::from_value(json).unwrap() };
        Case { nodes: nodes(&[(0, "as"), (53, "as"), (58, "aS")]), ..Case::new(job, []) }.result()
    };
    assert_eq!([result("forbid"), result("allow")], ["1 50-50 NodeGone", "1 50-50 NoCause"]);
}

#[test]
fn a_retry_is_not_started_for_the_nodes_that_succeeded_or_after_a_broken_stream() {
    let misses = |executions: &[Execution]| {
        let case = with_failed_node(Job { retries: 1, ..job("@manually") }, executions.to_vec());
        case.check().misses.iter().map(|miss| (miss.cause, miss.stamp.is_some())).collect::<Vec<_>>()
    };
    assert_eq!(misses(&[failed(40, 10)]), [(Cause::NodeGone, true)]);
    let on_b = Execution { node_name: "b".into(), ..finished(40, 1) };
    assert_eq!(misses(&[failed(40, 10), on_b]), [(Cause::NodeGone, false)]);
    assert_eq!(misses(&[Execution { has_broken_stream: true, ..failed(40, 10) }]), []);
}

#[test]
fn a_child_that_waited_for_its_turn_is_lost_with_the_leader() {
    let case = Case { gaps: vec![gap(60, 90)], ..Case::child(Vec::new(), &[finished(10, 2)]) };
    assert_eq!(case.result(), "1 12-12 NoScheduler");
}

#[test]
fn a_child_that_its_parent_has_forgotten_is_never_due() {
    let mut case = Case { gaps: vec![gap(0, 90)], ..Case::child(Vec::new(), &[finished(10, 2)]) };
    case.relatives[0].dependent_jobs = None;
    assert_eq!((&*case.result(), case.check().mark.never_runs), ("", Some(NeverRuns::NotListed)));
}

#[test]
fn a_child_has_run_however_far_the_clock_of_its_parents_node_is_ahead() {
    let parent = Execution { group: running(10).group, ..finished(89, 3) };
    assert_eq!(Case::child(vec![finished(13, 1)], std::slice::from_ref(&parent)).result(), "");
    assert_eq!(Case::child(vec![finished(11, 1)], &[parent]).result(), "1 92-92 NoCause", "that run was too early");
}
