mod evidence;
mod follow_ups;
mod missing_sources;
mod pauses;
mod verdicts;

use std::collections::BTreeSet;

use super::*;
use crate::common::protocol::run_log::LineKind::{
    Exited, Failed, NoNode, OverlapUnchecked, Received, Redialing, Sent, Skipped, Unreachable,
};
use crate::job_runs::report::{Cause, Change, Outcome, Proof};
use crate::job_runs::test_data::{Logged, MIDNIGHT, at, finished, job, logs, nodes, running};
use crate::job_runs::zones::Zones;

/// One round for the job `job`. By default it examines the seconds from 0 to 100, at second 200.
#[derive(Default)]
struct Case {
    job: Job,
    relatives: Vec<Job>,
    mark: JobMark,
    change: Option<Change>,
    was_disabled: bool,
    new_result: Option<Timestamp>,
    restored_at: Option<Timestamp>,
    dispatch_limit: i64,
    from: i64,
    until: i64,
    now: i64,
    gaps: Vec<Gap>,
    nodes: NodeHistory,
    dispatched: Vec<Execution>,
    is_busy_failing: bool,
    unfinished: Unfinished,
    logs: Logs,
    history: Option<History>,
}

impl Case {
    fn new(job: Job, executions: impl IntoIterator<Item = Execution>) -> Self {
        let history = Some(History { own: executions.into_iter().collect(), ..History::default() });
        Self { job, history, dispatch_limit: 55, from: 0, until: 100, now: 200, ..Self::default() }
    }

    /// A child whose parent has these executions, and which has the sibling `first`.
    fn child(own: Vec<Execution>, parent: &[Execution]) -> Self {
        let child = |name: &str| Job { name: name.into(), parent_job: "parent".into(), ..job("* * * * * *") };
        let last_success = parent.iter().filter(|run| run.success).filter_map(Execution::ended_at).max();
        let dependent_jobs = Some(["first".into(), "job".into()].into());
        let relatives =
            vec![Job { name: "parent".into(), last_success, dependent_jobs, ..job("@manually") }, child("first")];
        let parent = parent.iter().cloned().map(|run| of("parent", run)).collect();
        Self { relatives, history: Some(History { own, parent, ..History::default() }), ..Self::new(child("job"), []) }
    }

    /// Adds the leader `s` and the node `a`. Only the logs of `readable` can be read.
    fn logged(self, readable: &str, lines: &[Logged]) -> Self {
        Self { nodes: nodes(&[(-500, "as")]), logs: logs(readable, lines), ..self }
    }

    fn with_audit<V>(&self, use_audit: impl FnOnce(JobAudit<'_>) -> V) -> V {
        let jobs = Jobs::new([&self.job].into_iter().chain(&self.relatives).cloned().collect(), at(self.now));
        let jobs = jobs.observed_with(Zones::UTC, None);
        let audit = Audit {
            jobs: &jobs,
            restored_at: self.restored_at,
            checked_until: at(self.from),
            until: at(self.until),
            now: at(self.now),
            gaps: &self.gaps,
            nodes: &self.nodes,
            dispatched: Some(&*self.dispatched).filter(|_| !self.is_busy_failing),
            has_read_failed: false,
            dispatched_before: &[],
            unfinished: &self.unfinished,
            logs: &self.logs,
            dispatch_limit: SignedDuration::from_secs(self.dispatch_limit),
        };
        let previous = Previous {
            mark: self.mark,
            change: self.change,
            was_disabled: self.was_disabled,
            new_result: self.new_result,
            ..Previous::default()
        };
        use_audit(JobAudit::new(&audit, &self.job, &previous).unwrap())
    }

    fn check(&self) -> CheckedJob {
        self.with_audit(|audit| audit.check(self.history.as_ref()))
    }

    /// Describes each entry as `RUNS FIRST-LAST CAUSE`, with the doubt in place of the cause if its outcome is
    /// unknown. An undecided due time is `SECOND?`.
    fn result(&self) -> String {
        let second = |time: Timestamp| time.as_second() - MIDNIGHT;
        let CheckedJob { misses, mark, .. } = self.check();
        let describe = |miss: &Miss| {
            let reason = match miss.outcome() {
                Outcome::Unknown { doubt, reason } if reason == doubt.text() => format!("{doubt:?}"),
                _ => format!("{:?}", miss.cause),
            };
            let bound = if miss.at_least { "+" } else { "" };
            format!("{}{bound} {}-{} {reason}", miss.runs, second(miss.first_due), second(miss.last_due))
        };
        let undecided = mark.checked_until.map(|time| format!("{}?", second(time + SignedDuration::from_nanos(1))));
        misses.iter().map(describe).chain(undecided).collect::<Vec<_>>().join(", ")
    }
}

fn of(job: &str, execution: Execution) -> Execution {
    Execution { job_name: job.into(), ..execution }
}

fn failed(second: i64, duration: i64) -> Execution {
    Execution { success: false, ..finished(second, duration) }
}

/// The old scheduler may have run for 20 s after `start`, and the new one was seen idle a second before `end`.
fn gap(start: i64, end: i64) -> Gap {
    Gap {
        start: at(start),
        end: at(end),
        stopped_by: at(start + 20),
        idle_at: Some(at(end - 1)),
        was_stop_seen: true,
        ..Gap::default()
    }
}

fn at_50() -> Job {
    job("50 0 0 * * *")
}

fn forbid(schedule: &str) -> Job {
    Job { concurrency: "forbid".into(), ..job(schedule) }
}

#[test]
fn names_the_runs_that_were_due_and_have_no_execution() {
    assert_eq!(Case::new(job("*/20 * * * * *"), [finished(20, 1), running(60)]).result(), "3 40-100 NoCause");
    assert_eq!(Case::new(job(&format!("@at {}", at(50))), []).result(), "1 50-50 NoCause");
    assert_eq!(Case::new(job("0 0 5 * * *"), []).result(), "");
    let limited = Job { starts_at: Some(at(40)), expires_at: Some(at(70)), ..job("*/10 * * * * *") };
    assert_eq!(Case::new(limited, []).result(), "3 40-60 NoCause");
}

#[test]
fn a_miss_keeps_its_proof_and_an_unknown_run_has_none() {
    let proof = |case: Case| case.check().misses[0].proof;
    assert_eq!(proof(Case { gaps: vec![gap(0, 90)], ..Case::new(at_50(), []) }), Some(Proof::NoScheduler));
    assert_eq!(proof(Case::new(at_50(), []).logged("as", &[(50, NoNode)])), Some(Proof::LoggedAsUnsent));
    assert_eq!(proof(Case::new(at_50(), [])), None);
}

#[test]
fn a_run_that_can_still_start_is_not_reported_and_a_late_one_is_not_missed() {
    assert_eq!(Case { now: 104, ..Case::new(at_50(), []) }.result(), "50?");
    assert_eq!(Case { now: 106, ..Case::new(at_50(), []) }.result(), "1 50-50 NoCause");
    assert_eq!(Case::new(at_50(), [finished(150, 1)]).result(), "");
    assert_eq!(Case { dispatched: vec![running(50)], ..Case::new(at_50(), []) }.result(), "");
}

#[test]
fn a_failure_that_no_node_has_confirmed_is_no_start() {
    let case = || Case::new(at_50(), [Execution { node_name: String::new(), ..failed(50, 1) }]);
    assert_eq!(
        [case().result(), case().logged("as", &[(50, Sent)]).result()],
        ["1 50-50 LogMissing", "1 50-50 NodeGone"]
    );
}

#[test]
fn a_run_in_a_gap_is_reported_at_once_unless_a_scheduler_may_have_dispatched_it() {
    let case = |gap, now| Case { gaps: vec![gap], until: 55, now, ..Case::new(at_50(), []) };
    assert_eq!(case(gap(10, 52), 56).logged("", &[]).result(), "1 50-50 NoScheduler");
    assert_eq!(case(gap(40, 52), 56).logged("as", &[]).result(), "50?");
    assert_eq!(case(gap(40, 52), 63).logged("as", &[]).result(), "1 50-50 NoScheduler");
    assert_eq!(case(gap(40, 52), 63).logged("as", &[(50, Sent)]).result(), "50?", "the former leader is still trying");
    assert_eq!(case(gap(40, 52), 63).logged("as", &[(50, Sent), (51, Exited)]).result(), "1 50-50 NoScheduler");
    let unanswered = |now| case(gap(40, 52), now).logged("s", &[]).result();
    assert_eq!([unanswered(104), unanswered(105)], ["50?", "1 50-50 LogMissing"]);
}

#[test]
fn a_forbid_job_has_missed_nothing_while_its_run_is_really_going() {
    let case = |execution| Case { until: 45, ..Case::new(forbid("*/10 * * * * *"), [execution]) };
    assert_eq!(case(finished(0, 25)).result(), "2 30-40 NoCause");
    assert_eq!(Case { dispatched: vec![running(0)], ..case(running(0)) }.result(), "");
    let job = || BTreeSet::from(["job".to_owned()]);
    assert_eq!(
        Case { unfinished: Unfinished { running: job(), ..Unfinished::default() }, ..case(running(0)) }.result(),
        ""
    );

    let skips = [(10, Skipped), (20, Skipped), (30, Skipped), (40, Skipped)];
    assert_eq!(case(running(0)).logged("s", &skips).result(), "4 10-40 MayHaveOverlapped");
    let closed = |lines| case(Execution { finished_at: Some(at(0)), ..running(0) }).logged("s", lines).result();
    assert_eq!([closed(&skips), closed(&skips[..2])], ["4 10-40 Blocked", "2 10-20 Blocked, 2 30-40 NotAttempted"]);
    let blocked = Unfinished { blocked: job(), ..Unfinished::default() };
    assert_eq!(
        Case { dispatched: vec![running(0)], unfinished: blocked, ..case(running(0)) }.logged("s", &skips).result(),
        "4 10-40 Blocked"
    );
}

#[test]
fn a_forbid_run_is_not_taken_for_lost_before_it_has_been_examined_or_because_of_a_newer_run() {
    let in_gap = Case { gaps: vec![gap(10, 90)], now: 110, ..Case::new(forbid("50 0 0 * * *"), [running(0)]) };
    assert_eq!(in_gap.result(), "50?");
    assert_eq!(Case::new(forbid("50 0 0 * * *"), [finished(0, 80), finished(10, 1)]).result(), "");
}

#[test]
fn the_last_of_thousands_of_runs_that_were_due_together_may_be_minutes_late() {
    let others = || (0..5000).map(|number| Job { name: number.to_string().into(), ..at_50() }).collect();
    let result = |now| Case { now, relatives: others(), ..Case::new(at_50(), []) }.result();
    assert_eq!([result(250), result(260)], ["50?", "1 50-50 NoCause"]);
}

#[test]
fn the_run_of_a_forbid_job_includes_its_retries_and_its_children() {
    let retry = Execution { attempt: 2, started_at: at(7), ..failed(0, 5) };
    let case =
        Case { until: 45, ..Case::new(Job { retries: 1, ..forbid("*/10 * * * * *") }, [failed(0, 5), retry.clone()]) };
    assert_eq!(Case { dispatched: vec![retry], ..case }.result(), "");

    let history = History { own: vec![finished(0, 1)], descendants: vec![finished(1, 25)], ..History::default() };
    let case = Case { until: 45, history: Some(history), ..Case::new(forbid("*/10 * * * * *"), []) };
    assert_eq!(case.result(), "2 30-40 NoCause");
}

#[test]
fn a_retry_is_due_after_a_failed_attempt() {
    let case = |executions: &[Execution]| Case::new(Job { retries: 1, ..job("@manually") }, executions.to_vec());
    assert_eq!(
        Case { nodes: nodes(&[(15, "ab"), (25, "b")]), logs: logs("ab", &[]), ..case(&[failed(10, 10)]) }.result(),
        "1 20-20 NodeGone"
    );
    assert_eq!(Case { now: 80, ..case(&[failed(10, 10)]) }.result(), "20?");
    assert_eq!(
        case(&[failed(-20_000, 20_020)]).result(),
        "1 20-20 MayBeStale",
        "dkron may have closed a stale execution"
    );
    let running_retry = Execution { attempt: 2, started_at: at(22), ..failed(10, 10) };
    let last_attempt = Execution { finished_at: Some(at(30)), ..running_retry.clone() };
    let closed = Execution { finished_at: Some(at(10)), ..running(10) };
    for executions in [&[failed(10, 10), running_retry][..], &[failed(10, 10), last_attempt], &[closed]] {
        assert_eq!(case(executions).result(), "", "{executions:?}");
    }
}

#[test]
fn a_child_is_due_after_each_run_of_its_parent_that_succeeded_everywhere() {
    assert_eq!(Case::child(vec![finished(62, 1)], &[finished(10, 2), finished(60, 2)]).result(), "1 12-12 NoCause");
    let on_b = |execution| Execution { node_name: "b".into(), ..execution };
    for other in [on_b(failed(10, 1)), on_b(running(10))] {
        assert_eq!(Case::child(Vec::new(), &[finished(10, 2), other]).result(), "");
    }
    let overlapping = Case::child(vec![finished(-10, 1)], &[finished(-110, 100), finished(-50, 100)]);
    assert_eq!(overlapping.result(), "1 50-50 NoCause");
    let unread = Case { history: None, ..Case::child(Vec::new(), &[finished(10, 2), finished(60, 2)]) };
    assert_eq!(unread.result(), "0?", "the mark must not pass the earlier success");
}

#[test]
fn a_child_is_missed_if_its_parent_succeeds_only_on_a_retry() {
    let retry = |execution| Execution { attempt: 2, started_at: at(13), finished_at: Some(at(15)), ..execution };
    let case = |own, retry| Case::child(own, &[failed(10, 2), retry]).logged("as", &[]);
    let missed = case(Vec::new(), retry(finished(10, 5)));
    assert_eq!(missed.result(), "1 15-15 ParentRetried");
    assert!(missed.check().misses[0].stamp.is_some(), "it can be caught up");
    assert_eq!(case(vec![finished(16, 1)], retry(finished(10, 5))).result(), "");
    assert_eq!(case(Vec::new(), retry(failed(10, 5))).result(), "");

    let elsewhere = Execution { node_name: "b".into(), ..finished(10, 0) };
    let on_two_nodes =
        |own| Case::child(own, &[elsewhere.clone(), failed(10, 2), retry(finished(10, 25))]).logged("as", &[]);
    assert_eq!(on_two_nodes(Vec::new()).result(), "1 15-15 ParentRetried");
    assert_eq!(on_two_nodes(vec![finished(10, 0)]).result(), "", "the other node's success has started it");
}

#[test]
fn a_child_waits_for_its_siblings_and_is_unknown_if_their_node_has_failed() {
    let case = |nodes| Case {
        now: 5000,
        nodes,
        dispatched: vec![of("parent", finished(10, 2)), of("first", running(12))],
        ..Case::child(Vec::new(), &[finished(10, 2)])
    };
    assert_eq!(case(nodes(&[(4990, "a")])).result(), "12?");
    assert_eq!(case(nodes(&[(4990, "a"), (4995, "A")])).result(), "1 12-12 ParentStuck");
}

#[test]
fn overlapping_runs_of_a_parent_do_not_cause_a_false_report() {
    // Each run reaches this child 70 s after its parent's end, when the parent has already run again.
    let case = |now| Case {
        now,
        dispatched: vec![of("parent", finished(60, 2)), of("first", running(62))],
        ..Case::child(vec![finished(82, 1)], &[finished(10, 2), finished(60, 2)])
    };
    assert_eq!([case(120).result(), case(400).result()], ["12?", ""]);
}

#[test]
fn an_every_job_is_due_one_period_after_its_last_start_whatever_the_leader_does() {
    let case = |until| Case {
        from: until - 15,
        until,
        now: until + 5,
        gaps: vec![gap(100, 130)],
        ..Case::new(Job { next: Some(at(190)), ..job("@every 3m") }, [finished(10, 1)])
    };
    assert_eq!(case(185).result(), "");
    assert_eq!(case(195).result(), "1 190-190 PeriodRestarted");
    assert_eq!(Case { mark: case(195).check().mark, ..case(210) }.result(), "", "it is reported once");
    assert_eq!(Case { gaps: vec![gap(20, 50)], ..case(195) }.result(), "190?", "the scheduler will start it in 40 s");
    assert_eq!(Case::new(job("@every 20s"), [0, 20, 45, 65, 85].map(|second| finished(second, 1))).result(), "");
}

#[test]
fn the_period_of_an_every_job_that_has_never_run_survives_in_its_mark() {
    let first = Case::new(job("@every 3m"), []).check().mark;
    assert_eq!(first.period_start, Some(at(0)));
    let later = Case { mark: first, from: 170, until: 185, now: 300, ..Case::new(job("@every 3m"), []) };
    assert_eq!(later.result(), "1 180-180 NoCause");
}

#[test]
fn a_due_time_before_a_job_was_first_seen_is_never_called_missed() {
    let mark = JobMark { known_since: Some(at(70)), ..JobMark::default() };
    let result = |job, gaps| Case { mark, gaps, ..Case::new(job, []) }.result();
    assert_eq!(result(job("*/20 * * * * *"), vec![gap(10, 110)]), "2 80-100 NoScheduler");
    assert_eq!(result(at_50(), vec![gap(10, 110)]), "1 50-50 JobWasNew");
    let seen_later = JobMark { known_since: Some(at(190)), ..mark };
    let case = Case { mark: seen_later, gaps: vec![gap(10, 110)], ..Case::new(at_50(), []) };
    assert_eq!(case.result(), "1 50-50 JobNotSeen");
    assert_eq!(result(at_50(), Vec::new()), "");
}

#[test]
fn a_run_that_may_have_started_before_the_disks_were_lost_is_unknown() {
    let gaps = vec![Gap { is_history_lost: true, ..gap(10, 90) }];
    let case = Case { gaps, until: 90, ..Case::new(job("*/20 * * * * *"), []) };
    assert_eq!(case.result(), "1 20-20 DisksLost, 3 40-80 NoScheduler");
}

#[test]
fn without_its_executions_a_job_is_only_reported_if_nothing_can_have_started_it() {
    let unread = |job| Case { history: None, ..Case::new(job, []) };
    let need = |case: &Case| case.with_audit(|audit| audit.need());
    let in_gap = Case { gaps: vec![gap(10, 90)], ..unread(at_50()) };
    assert_eq!((need(&in_gap), &*in_gap.result()), (Some(Need::ConfirmsMiss), "1 50-50 NoScheduler"));
    let succeeded = unread(Job { last_success: Some(at(51)), ..at_50() });
    assert_eq!((need(&succeeded), &*succeeded.result()), (Some(Need::ConfirmsRun), ""));
    assert_eq!((need(&unread(at_50())), &*unread(at_50()).result()), (Some(Need::Required), "50?"));
    assert_eq!(Case { now: 700, ..unread(at_50()) }.result(), "1 50-50 HistoryNotRead");
    assert_eq!(need(&unread(job("0 0 5 * * *"))), None);
}

#[test]
fn runs_whose_executions_dkron_has_deleted_are_not_missed() {
    let executions = (100..200).map(|second| finished(second, 0));
    let job = Job { success_count: 199, last_success: finished(199, 0).finished_at, ..job("* * * * * *") };
    assert_eq!(Case { until: 202, now: 300, ..Case::new(job, executions) }.result(), "3 200-202 NoCause");
}

#[test]
fn finds_the_latest_due_time_of_a_very_long_gap_without_counting_all() {
    let year = 86_400 * 365;
    for (schedule, last_due) in [("* * * * * *", year), ("* * 3 * * *", year - 20 * 3600 - 1), ("@every 7s", year - 6)]
    {
        let case = Case { until: year, now: year + 100, ..Case::new(job(schedule), []) };
        let [miss] = &case.check().misses[..] else { panic!("expected one entry for {schedule}") };
        assert_eq!((miss.at_least, miss.last_due), (true, at(last_due)), "{schedule}");
        assert!(miss.runs <= 2 * due::MAX_DUE_TIMES);
    }
}

#[test]
#[ignore = "slow"]
fn slow_consecutive_rounds_report_exactly_what_a_simulated_scheduler_missed() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let period = [1, 2, 5, 15, 30][random.usize(..5)];
        let due = (1..=400).filter(|second| second % period == 0);
        let (lost, ran): (Vec<_>, Vec<_>) = due.partition(|second| *second < 300 && random.u8(..4) == 0);
        // A run is dispatched on time, but up to 30 s can pass until it starts and is stored.
        let stored_at: Vec<_> =
            ran.iter().map(|second| second + random.i64(0..30) * i64::from(random.bool())).collect();
        let mut case = Case { until: 0, ..Case::new(job(&format!("*/{period} * * * * *")), []) };
        let mut reported = 0;
        while case.until < 380 {
            (case.from, case.until) = (case.until, case.until + random.i64(5..=20));
            case.now = case.until + 5;
            let stored = ran.iter().zip(&stored_at).filter(|(_, stored_at)| **stored_at <= case.now);
            case.job.success_count = stored.clone().count().try_into().unwrap();
            let own: Vec<_> = stored.rev().take(100).map(|(second, _)| finished(*second, 0)).collect();
            case.job.last_success = own.first().and_then(Execution::ended_at);
            case.history = Some(History { own, ..History::default() });
            let finding = case.check();
            case.mark = finding.mark;
            for miss in finding.misses {
                assert!([miss.first_due, miss.last_due].iter().all(|due| lost.contains(&(due.as_second() - MIDNIGHT))));
                reported += miss.runs;
            }
        }
        assert_eq!(reported, lost.len(), "seed {seed}");
    }
}
