//! An execution can be absent for other reasons than a miss.

use super::*;
use crate::job_runs::report::NeverRuns;

const DAY: i64 = 86_400;

/// The job that is due at second 50, after dkron has moved its `next` on to tomorrow.
fn attempted() -> Job {
    Job { next: Some(at(DAY + 50)), ..at_50() }
}

/// All logs can be read, and have these lines.
fn result(job: Job, lines: &[Logged]) -> String {
    Case::new(job, []).logged("as", lines).result()
}

/// The leader crashes after its heartbeat at `start`.
fn crash(start: i64) -> Vec<Gap> {
    vec![Gap { was_stop_seen: false, ..gap(start, 90) }]
}

#[test]
fn the_leader_logs_why_it_gave_up() {
    assert_eq!(
        Case { until: 51, now: 54, ..Case::new(at_50(), []) }.logged("s", &[(50, NoNode)]).result(),
        "1 50-50 NoNode"
    );
    assert_eq!(result(attempted(), &[(50, Sent), (97, Failed)]), "1 50-50 NodeGone");
    let unchecked = || Case::new(forbid("50 0 0 * * *"), []).logged("aso", &[(60, OverlapUnchecked)]);
    assert_eq!(unchecked().result(), "1 50-50 OverlapUnchecked");
    assert_eq!(Case { nodes: nodes(&[(-500, "aso"), (65, "asO")]), ..unchecked() }.result(), "1 50-50 NodeGone");
    assert_eq!(result(forbid("50 0 0 * * *"), &[(50, Skipped)]), "");
    assert_eq!(result(attempted(), &[(50, Sent)]), "1 50-50 NoCause", "it neither arrived nor failed");
    assert_eq!(result(attempted(), &[(150, Sent), (151, Failed)]), "50?");
}

#[test]
fn a_run_that_dkron_did_not_attempt_is_only_put_down_to_an_edit_once_and_if_the_log_works() {
    assert_eq!(result(attempted(), &[(60, OverlapUnchecked)]), "1 50-50 NotAttempted");
    assert_eq!(result(Job { next: Some(at(50 - DAY)), ..at_50() }, &[]), "1 50-50 NoCause");
    assert_eq!(Case::new(attempted(), []).logged("a", &[]).result(), "1 50-50 NoCause");
}

#[test]
fn a_job_that_was_saved_during_a_change_of_leader_may_have_no_timer() {
    let results = |saved: Job| {
        let case = || Case { gaps: vec![gap(-20, 10)], ..Case::new(saved.clone(), []) }.logged("as", &[]);
        let saved_after = |from| {
            let mark = Case { from, until: 20, now: 23, change: Some(Change::New), ..case() }.check().mark;
            Case { from: 20, mark, ..case() }
        };
        assert_eq!(saved_after(-25).check().mark.may_lack_timer_at, None, "the due time has been decided");
        [saved_after(-25).result(), saved_after(11).result()]
    };
    let starts_later = Job { starts_at: Some(at(50)), ..job("30,50 0 0 * * *") };
    for saved in [at_50(), job(&format!("@at {}", at(50))), starts_later] {
        assert_eq!(results(Job { next: Some(at(50)), ..saved }), ["1 50-50 NoCause", "1 50-50 NotAttempted"]);
    }
    let moved_earlier = Job { next: Some(at(500)), ..at_50() };
    assert_eq!(results(moved_earlier), ["1 50-50 DkronDisagrees", ""]);
}

#[test]
fn a_run_whose_execution_was_erased_has_started_if_a_log_or_a_result_shows_it() {
    let erased = |readable, lines| Case::new(attempted(), []).logged(readable, lines).result();
    assert_eq!(erased("as", &[(50, Sent), (50, Received)]), "");
    assert_eq!(erased("as", &[(50, Sent), (50, Received), (51, Failed)]), "", "the job was deleted during the run");
    assert_eq!(erased("s", &[(50, Sent)]), "", "the node has left since");
    let succeeded = Job { success_count: 1, last_success: Some(at(51)), ..attempted() };
    assert_eq!(Case::new(succeeded, []).result(), "");
}

#[test]
fn the_lines_of_an_execution_do_not_count_for_another_due_time() {
    let late = Execution { started_at: at(45), ..finished(20, 30) };
    let lines = [(20, Sent), (40, NoNode), (45, Received)];
    let case = Case { until: 55, ..Case::new(job("20,40 * * * * *"), [late]) };
    assert_eq!(case.logged("as", &lines).result(), "1 40-40 NoNode");
}

#[test]
fn a_run_that_a_node_received_during_a_crash_is_unknown_until_its_result_arrives() {
    let case = |now, start| Case { now, gaps: crash(start), ..Case::new(attempted(), []) };
    let received = |now, start| case(now, start).logged("as", &[(52, Received)]).result();
    assert_eq!([received(179, 45), received(180, 45), received(100, 55)], ["50?", "1 50-50 ResultLost", ""]);
    assert_eq!(case(200, 55).logged("as", &[]).result(), "1 50-50 NoScheduler", "it was queued behind other runs");
}

#[test]
fn further_changes_of_leader_do_not_extend_the_wait_for_a_result() {
    let result = |now| {
        let gaps = [crash(45), vec![gap(140, 150), gap(165, 175)]].concat();
        Case { now, gaps, ..Case::new(attempted(), []) }.logged("as", &[(52, Received)]).result()
    };
    assert_eq!([result(184), result(185)], ["50?", "1 50-50 ResultLost"]);
}

#[test]
fn a_node_gets_time_to_answer_however_late_it_is_first_asked() {
    let result = |failures: &[i64]| {
        let mut case = Case { gaps: crash(45), ..Case::new(attempted(), []) }.logged("s", &[]);
        for second in failures {
            case.logs.add_silent("a", at(*second));
        }
        case.result()
    };
    assert_eq!([result(&[200]), result(&[186, 200]), result(&[185, 200])], ["50?", "50?", "1 50-50 LogMissing"]);
}

#[test]
fn an_erased_history_is_only_a_doubt_if_the_run_may_have_reached_a_node_without_a_log() {
    let cleared = || Job { has_status: true, ..attempted() };
    let result = |start, logs| Case { gaps: crash(start), ..Case::new(cleared(), []) }.logged(logs, &[]).result();
    assert_eq!([result(40, "as"), result(10, "s")], ["1 50-50 NoScheduler"; 2]);
    assert_eq!(result(40, "s"), "1 50-50 HistoryErased");
    let created_again =
        |lines| Case { change: Some(Change::LostResults), ..Case::new(attempted(), []) }.logged("s", lines);
    assert_eq!(created_again(&[(50, NoNode)]).result(), "1 50-50 NoNode");
    assert_eq!(created_again(&[(50, Sent), (97, Unreachable), (97, Failed)]).result(), "1 50-50 HistoryErased");
}

#[test]
fn the_last_result_before_a_gap_divides_the_runs_of_an_erased_history() {
    let ticks =
        |success_count, last| Job { success_count, last_success: Some(at(last)), ..job("40,50,0,10 * * * * *") };
    let case = |job, own: Option<Execution>, now| {
        Case { from: 35, until: 79, now, gaps: crash(55), ..Case::new(job, own) }.logged("s", &[])
    };
    let mark = case(ticks(9, 51), None, 91).check().mark;
    let later = || case(ticks(10, 161), Some(finished(160, 0)), 200);
    assert_eq!(Case { mark, ..later() }.result(), "2 60-70 LogMissing");
    assert_eq!(later().result(), "2 40-50 HistoryErased, 2 60-70 HistoryErased");
}

#[test]
fn a_result_under_a_later_scheduler_does_not_show_that_a_run_has_started() {
    let erased = Job { success_count: 9, last_success: Some(at(141)), ..job("50 * * * * *") };
    let gaps = [crash(45), vec![gap(145, 160)]].concat();
    assert_eq!(Case { gaps, ..Case::new(erased, []) }.logged("s", &[]).result(), "1 50-50 HistoryErased");
}

#[test]
fn a_missing_execution_is_no_proof_once_the_leader_has_died() {
    let result = |job| Case { gaps: crash(45), ..Case::new(job, [finished(-DAY, 1)]) }.logged("s", &[]).result();
    assert_eq!(result(attempted()), "1 50-50 LogMissing");
    assert_eq!(result(Job { next: Some(at(50)), ..at_50() }), "1 50-50 NoScheduler");
}

#[test]
fn a_run_is_missed_if_its_node_was_gone_before_the_leaders_last_attempt_to_connect() {
    let result = |failed_at, lines| {
        let case = Case { gaps: crash(85), ..Case::new(attempted(), []) }.logged("s", lines);
        Case { nodes: nodes(&[(0, "as"), (failed_at, "As")]), ..case }.result()
    };
    let lines = [(50, Sent), (60, Redialing), (71, Redialing), (88, Exited)];
    assert_eq!([result(61, &lines), result(75, &lines)], ["1 50-50 NoScheduler", "1 50-50 LogMissing"]);
    assert_eq!(result(61, &[(50, Sent), (88, Exited)]), "1 50-50 LogMissing");
}

#[test]
fn the_logs_outlast_the_disks() {
    let gaps = || vec![Gap { is_history_lost: true, ..gap(45, 90) }];
    let result = |logs| {
        Case { gaps: gaps(), until: 60, ..Case::new(job("*/20 * * * * *"), []) }
            .logged(logs, &[(20, Received)])
            .result()
    };
    assert_eq!(
        [result("as"), result("s")],
        ["1 40-40 NoScheduler, 1 60-60 NoScheduler", "2 20-40 DisksLost, 1 60-60 DisksLost"]
    );
}

#[test]
fn a_job_in_the_first_list_after_a_gap_has_existed_throughout_the_gap() {
    let result =
        |now, gaps| Case { now, gaps, until: 88, change: Some(Change::New), ..Case::new(at_50(), []) }.result();
    assert_eq!([result(92, crash(10)), result(107, crash(10))], ["1 50-50 NoScheduler", "1 50-50 JobWasNew"]);
    assert_eq!(result(92, crash(40)), "1 50-50 JobWasNew", "the former leader may have created it after that time");
    assert_eq!(result(92, vec![Gap { is_history_lost: true, ..gap(10, 90) }]), "1 50-50 JobWasNew");
}

#[test]
fn the_loss_of_the_disks_is_not_blamed_for_a_run_that_was_due_after_it() {
    let case = |is_history_lost| Case {
        mark: JobMark { period_start: Some(at(-210)), ..JobMark::default() },
        change: Some(Change::LostResults),
        gaps: vec![Gap { is_history_lost, ..gap(20, 88) }],
        ..Case::new(Job { next: Some(at(387)), ..job("@every 300s") }, []).logged("s", &[])
    };
    assert_eq!([case(true).result(), case(false).result()], ["1 90-90 LogMissing", "1 90-90 HistoryErased"]);
}

#[test]
fn a_run_that_this_leader_has_not_sent_cannot_have_reached_a_node_without_a_log() {
    let result = |lines| {
        let mark = JobMark { period_start: Some(at(-210)), ..JobMark::default() };
        let case = Case::new(Job { next: Some(at(387)), ..job("@every 300s") }, []).logged("s", lines);
        Case { mark, change: Some(Change::LostResults), gaps: vec![gap(20, 88)], ..case }.result()
    };
    assert_eq!(result(&[(-210, Sent)]), "1 90-90 PeriodRestarted");
    assert_eq!(result(&[]), "1 90-90 HistoryErased", "nothing shows that this dkron logs its dispatches");
}

#[test]
fn a_run_without_an_attempt_is_decided_soon_unless_dkron_may_be_waiting_for_a_server() {
    let result = |job, logs| Case { until: 60, now: 63, ..Case::new(job, []) }.logged(logs, &[]).result();
    assert_eq!(result(attempted(), "as"), "1 50-50 NotAttempted");
    assert_eq!([result(attempted(), "a"), result(forbid("50 0 0 * * *"), "as")], ["50?"; 2]);
}

#[test]
fn a_run_that_was_due_after_a_backup_is_unknown() {
    let restored =
        |job| Case { restored_at: Some(at(85)), gaps: vec![gap(10, 90)], ..Case::new(job, []) }.logged("as", &[]);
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
        ..Case::new(job("@every 300s"), executions.to_vec()).logged("as", &[])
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
    let saved =
        |until| Case { until, now: until + 60, ..Case::new(Job { next: Some(at(60)), ..job("@every 1m") }, []) };
    let finding = |case: Case| (case.result(), case.check().mark.never_runs);
    assert_eq!(finding(saved(100)), (String::new(), None));
    assert_eq!(finding(saved(125)), (String::new(), Some(NeverRuns::SavedTooOften)));

    let later = || Case { mark: saved(125).check().mark, from: 125, ..saved(140) };
    assert_eq!(later().check().mark.never_runs, Some(NeverRuns::SavedTooOften));
    assert_eq!(Case { job: Job { next: Some(at(190)), ..job("@every 1m") }, ..later() }.check().mark.never_runs, None);
}

#[test]
fn a_run_by_hand_does_not_hide_the_cause_of_an_every_jobs_next_run() {
    // dkron's own period ends at second 50, and the one that the run by hand has begun at second 90.
    let case = |next| Case::new(Job { next: Some(at(next)), ..job("@every 5m") }, [finished(-210, 1)]);
    let by_hand = Job { last_success: Some(at(-209)), ..case(50).job };
    let mark = Case { job: by_hand, from: -215, until: -200, now: -195, ..case(50) }.check().mark;
    assert_eq!(Case { mark, ..case(350) }.logged("as", &[(50, NoNode)]).result(), "1 50-50 NoNode");
}

#[test]
fn a_timer_that_a_save_has_moved_is_not_blamed_for_the_lines_of_the_next_run() {
    let mark = JobMark { period_start: Some(at(-240)), timer_ends_at: Some(at(50)), ..JobMark::default() };
    let case = || Case { mark, ..Case::new(Job { next: Some(at(360)), ..job("@every 5m") }, []) };
    assert_eq!(case().logged("as", &[(60, Sent), (60, Received)]).result(), "");
    assert_eq!(case().logged("as", &[(60, NoNode)]).result(), "1 60-60 NoNode");
}

#[test]
fn a_one_off_job_is_only_due_if_it_was_created_before_its_time() {
    let new =
        |next| Case { change: Some(Change::New), ..Case::new(Job { next, ..job(&format!("@at {}", at(50))) }, []) };
    let in_time = new(Some(at(50))).logged("s", &[(50, NoNode)]);
    assert_eq!((&*in_time.result(), in_time.check().mark.never_runs), ("1 50-50 NoNode", None));
    assert_eq!((&*new(None).result(), new(None).check().mark.never_runs), ("", Some(NeverRuns::CreatedTooLate)));
    assert_eq!(Case { gaps: vec![gap(10, 90)], ..new(None) }.result(), "1 50-50 JobNotSeen", "a replay resets `next`");
}

#[test]
fn a_one_off_job_that_was_disabled_at_its_time_never_runs() {
    let never_runs = |from, executions: &[Execution]| {
        let job = Job { next: Some(at(50)), ..job(&format!("@at {}", at(50))) };
        Case { change: Some(Change::New), was_disabled: from == 0, from, ..Case::new(job, executions.to_vec()) }
            .check()
            .mark
            .never_runs
    };
    assert_eq!(never_runs(0, &[]), Some(NeverRuns::CreatedTooLate));
    assert_eq!(never_runs(60, &[]), Some(NeverRuns::CreatedTooLate), "a new leader has not seen it disabled");
    assert_eq!(never_runs(0, &[running(50)]), None, "it was enabled just in time");
    let toggled = Case { change: Some(Change::New), from: 60, ..Case::new(job(&format!("@at {}", at(50))), []) };
    assert_eq!(Case { dispatched: vec![running(50)], ..toggled }.check().mark.never_runs, None, "it is still running");
}

#[test]
fn a_due_time_that_dkrons_next_skips_is_not_missed() {
    let before = |job| Case { until: 10, now: 15, ..Case::new(job, []) }.check().mark;
    let mark = before(attempted());
    assert_eq!(Case { mark, from: 10, ..Case::new(attempted(), [finished(-DAY, 1)]) }.result(), "");
    assert_eq!(
        Case { mark, from: 10, gaps: crash(20), ..Case::new(attempted(), []) }.result(),
        "1 50-50 DkronDisagrees"
    );

    let left_over = Job { next: Some(at(90 * DAY + 50)), ..at_50() };
    assert_eq!(before(left_over), JobMark::default(), "its `starts_at` has been removed");

    // A new job's `next` ignores its time zone.
    let in_tokyo = Job { timezone: "Asia/Tokyo".into(), next: Some(at(9 * 3600 + 50)), ..job("50 0 9 * * *") };
    assert_eq!([before(in_tokyo), before(Job { next: Some(at(50)), ..at_50() })], [JobMark::default(); 2]);
}

#[test]
fn a_run_is_undecided_for_as_long_as_dkron_may_retry_its_dispatch() {
    let result = |now| {
        Case {
            dispatch_limit: 179,
            now,
            ..Case::new(attempted(), []).logged("s", &[(50, Sent), (99, Unreachable), (99, Failed)])
        }
        .result()
    };
    assert_eq!([result(229), result(230)], ["50?", "1 50-50 NodeGone"]);
}

#[test]
fn a_retry_is_not_started_for_the_nodes_that_succeeded_or_after_a_broken_stream() {
    let misses = |executions: &[Execution]| {
        let case = Case::new(Job { retries: 1, ..job("@manually") }, executions.to_vec())
            .logged("as", &[(51, Sent), (60, Skipped), (98, Failed)]);
        case.check().misses.iter().map(|miss| (miss.cause, miss.stamp.is_some())).collect::<Vec<_>>()
    };
    assert_eq!(misses(&[failed(40, 10)]), [(Cause::NodeGone, true)]);
    let on_b = Execution { node_name: "b".into(), ..finished(40, 1) };
    assert_eq!(misses(&[failed(40, 10), on_b]), [(Cause::NodeGone, false)]);
    assert_eq!(
        misses(&[Execution { given_up: Some(crate::dkron::types::GivenUp::BrokenStream), ..failed(40, 10) }]),
        []
    );
}

#[test]
fn a_child_that_waited_for_its_turn_is_lost_with_the_leader() {
    let case = Case { gaps: vec![gap(60, 90)], ..Case::child(Vec::new(), &[finished(10, 2)]) };
    assert_eq!(case.result(), "1 12-12 LogMissing");
    assert_eq!(case.logged("as", &[]).result(), "1 12-12 NoScheduler");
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

#[test]
fn the_mark_keeps_the_misses_that_wait_behind_an_undecided_run() {
    let lines = [(52, Received), (95, NoNode), (98, NoNode)];
    let case = |now| {
        let job = Job { starts_at: Some(at(40)), ..job("35,38,50 0,1 0 * * *") };
        Case { now, gaps: crash(45), ..Case::new(job, []) }.logged("as", &lines)
    };
    let held_back = case(179).check().mark.held_back;
    let expected = HeldBack {
        runs: 2,
        missed: 2,
        first_due: at(95),
        last_due: at(98),
        trigger: Trigger::Schedule,
        cause: Cause::NoNode,
    };
    assert_eq!((case(179).result().as_str(), held_back), ("50?", Some(expected)));
    assert_eq!(case(180).result(), "1 50-50 ResultLost, 2 95-98 NoNode");
    assert_eq!(case(180).check().mark.held_back, None);
}

#[test]
fn each_logged_start_of_a_child_counts_for_another_run_of_its_parent() {
    let result = |lines| Case::child(vec![], &[finished(10, 1), finished(12, 1)]).logged("as", lines).result();
    assert_eq!(result(&[(20, Received), (22, Received)]), "");
    assert!(result(&[(22, Received)]).starts_with("1 11-11 "));
}

#[test]
fn the_logs_of_a_jobs_new_nodes_prove_nothing_about_an_earlier_run() {
    let result = |retagged_at| {
        let mark = JobMark { retagged_at, ..JobMark::default() };
        Case { mark, gaps: crash(45), ..Case::new(attempted(), []) }.logged("as", &[(50, Sent), (51, Exited)]).result()
    };
    assert_eq!([result(None), result(Some(at(95)))], ["1 50-50 NoScheduler", "1 50-50 LogMissing"]);
}

#[test]
fn another_jobs_result_shows_that_a_scheduler_has_outlived_its_heartbeats() {
    let result = |ended_at| {
        let gaps = vec![Gap { elected_by: Some(at(80)), was_stop_seen: false, ..gap(10, 90) }];
        let relatives = vec![Job { name: "other".into(), last_success: Some(at(ended_at)), ..at_50() }];
        Case { relatives, gaps, ..Case::new(attempted(), []) }.result()
    };
    assert_eq!([result(5), result(51)], ["1 50-50 NoScheduler", "1 50-50 LogMissing"]);
}

#[test]
fn a_result_that_was_lost_with_the_disks_does_not_hold_back_the_outage() {
    let gaps = vec![Gap { is_history_lost: true, ..gap(15, 90) }];
    let case = Case { gaps, until: 90, now: 100, ..Case::new(job("*/20 * * * * *"), []) };
    assert_eq!(case.logged("as", &[(20, Received)]).result(), "1 20-20 DisksLost, 3 40-80 NoScheduler");
}

#[test]
fn a_frequent_job_that_only_the_backup_knew_is_listed_for_the_outage() {
    let gaps = vec![Gap { is_history_lost: true, ..gap(-30, 90) }];
    let case = Case { gaps, until: 90, now: 100, change: Some(Change::New), ..Case::new(job("*/20 * * * * *"), []) };
    assert_eq!(case.check().misses.iter().map(|miss| miss.runs).sum::<usize>(), 4);
}

#[test]
fn a_held_job_is_listed_for_the_outage_alone_and_is_never_caught_up() {
    let definition = r#"{"name": "job", "schedule": "*/20 * * * * *", "disabled": true,
        "metadata": {"dkron-ha.io/restore": "held"}}"#;
    let gaps = vec![Gap { is_history_lost: true, ..gap(-30, 70) }];
    assert_eq!(Case { gaps, ..Case::new(Job::from_definition(definition).unwrap(), []) }.result(), "3 20-60 Held");
}
