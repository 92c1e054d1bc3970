//! Decides which runs were missed in a scheduling gap: those that were due in it and have no execution.
//!
//! The gap's bounds only need to contain the time without a scheduler. Runs that did start within them are recognised
//! by their executions. dkron's field `next` is not used, because a restart recomputes it.

use std::iter::successors;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::dkron::types::{Execution, Job, MAX_EXECUTIONS};
use crate::job_runs::gap_log::{MissedRuns, UnknownRuns};
use crate::job_runs::schedule::Schedule;

/// Counting stops at this many missed runs of one job.
const MAX_COUNTED_RUNS: usize = 100;

/// A run that was dispatched up to this long after the end of a gap can still be a late run from within it.
const MAX_LATENESS: SignedDuration = SignedDuration::from_secs(30);

const HISTORY_LOST: &str = "it was due just as the cluster failed, and the executions were lost with the disks";
const HISTORY_NOT_READ: &str = "too many jobs were due to read the executions of each";
const NO_PERIOD_START: &str = "its @every period has no known start";

/// The bounds of a gap.
#[derive(Clone, Copy, Debug)]
pub struct Interval {
    /// When the previous scheduler started, and with it the periods of all `@every` jobs.
    pub scheduler_since: Timestamp,
    /// Runs that were due after this time are examined.
    pub start: Timestamp,
    /// Until this time, the previous scheduler may still have been running.
    pub uncertain_until: Timestamp,
    /// The last time at which the new scheduler was seen not to be running yet, if it was.
    pub idle_at: Option<Timestamp>,
    pub end: Timestamp,
    /// Whether the cluster has been bootstrapped again, so that dkron has no executions from before the gap.
    pub is_history_lost: bool,
}

/// How much a job's finding depends on its executions. The greatest need sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryNeed {
    /// The job may have run at a due time in the gap.
    Required,
    /// The job was only due while no scheduler can have been running.
    Confirms,
    /// The due times of an `@every` job follow from its last execution.
    PeriodStart,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Finding {
    pub missed: Option<MissedRuns>,
    pub unknown: Option<UnknownRuns>,
}

/// What dkron has recorded about a job.
#[derive(Clone, Copy)]
pub struct History<'a> {
    pub executions: &'a [Execution],
    /// Whether a run of the job is known to be in progress now.
    pub is_running: bool,
}

/// One job in one gap.
pub struct Audit<'a> {
    pub job: &'a Job,
    pub schedule: &'a Schedule,
    pub interval: Interval,
}

impl Audit<'_> {
    /// Returns how much the finding depends on the job's executions, or `None` if the job was not due in the gap.
    pub fn history_need(&self) -> Option<HistoryNeed> {
        let Interval { start, uncertain_until, idle_at, end, .. } = self.interval;
        if matches!(self.schedule, Schedule::Every(_)) {
            return (self.job.is_active_at(start) || self.job.is_active_at(end)).then_some(HistoryNeed::PeriodStart);
        }
        let first_due = self.due_times(start, start).next().filter(|due| *due <= end)?;
        let is_near_a_bound = first_due <= uncertain_until || first_due >= idle_at.unwrap_or(end - MAX_LATENESS);
        let may_have_run = is_near_a_bound || self.job.last_result().is_some_and(|result| result >= first_due);
        Some(if may_have_run { HistoryNeed::Required } else { HistoryNeed::Confirms })
    }

    /// Compares the due times with the job's executions. `history` is `None` if they have not been read.
    pub fn evaluate(&self, history: Option<History<'_>>) -> Finding {
        let Interval { scheduler_since, start, uncertain_until, end, is_history_lost, .. } = self.interval;
        if history.is_none() && self.history_need() == Some(HistoryNeed::Required) {
            return self.unknown(HISTORY_NOT_READ);
        }
        let history = history.unwrap_or(History { executions: &[], is_running: false });
        let mut dispatches: Vec<_> = history.executions.iter().map(Execution::dispatched_at).collect();
        dispatches.sort();
        dispatches.dedup();
        let origin = match self.schedule {
            Schedule::Every(period) => match period_start(&dispatches, self.interval, *period) {
                Some(origin) => origin,
                None if end.duration_since(scheduler_since) >= *period => return self.unknown(NO_PERIOD_START),
                None => return Finding::default(),
            },
            _ => start,
        };
        // If dkron has deleted old executions, the job may have run at any due time before the oldest remaining one.
        let oldest = dispatches.first().filter(|_| history.executions.len() >= MAX_EXECUTIONS);
        let after = oldest.map_or(start, |oldest| start.max(*oldest - SignedDuration::from_secs(1)));
        let known_from = if is_history_lost { after.max(uncertain_until) } else { after };

        let is_uncertain = self.due_times(origin, after).next().is_some_and(|due| due <= known_from.min(end));
        let missed = self.find_missed(self.due_times(origin, known_from), &dispatches, history);
        Finding { missed, ..if is_uncertain { self.unknown(HISTORY_LOST) } else { Finding::default() } }
    }

    fn find_missed(
        &self,
        due_times: impl Iterator<Item = Timestamp>,
        dispatches: &[Timestamp],
        history: History<'_>,
    ) -> Option<MissedRuns> {
        let end = self.interval.end;
        // Due times just after the gap take part in the matching, so that their runs are not taken for late ones.
        let mut due_times = due_times.take_while(|due| *due <= end + MAX_LATENESS).peekable();
        let mut open: Vec<_> = due_times.by_ref().take(MAX_COUNTED_RUNS + dispatches.len()).collect();
        let uncounted = due_times.peek().copied();
        // Each dispatch counts for the latest due time before it that has no run yet. It can be very late: a dkron that
        // was frozen starts each overdue job once.
        for dispatch in dispatches.iter().filter(|dispatch| **dispatch < uncounted.unwrap_or(end + MAX_LATENESS)) {
            if let Some(index) = open.iter().rposition(|due| due <= dispatch) {
                open.remove(index);
            }
        }
        open.retain(|due| *due <= end && !self.was_forbidden(*due, history));
        let at_least = open.len() > MAX_COUNTED_RUNS || uncounted.is_some_and(|due| due <= end);
        open.truncate(MAX_COUNTED_RUNS);
        let job = self.job.name.to_string();
        Some(MissedRuns { job, runs: open.len(), first_due: *open.first()?, last_due: *open.last()?, at_least })
    }

    /// Whether any scheduler would have skipped the run that was due at `due`, because an earlier one was in progress.
    fn was_forbidden(&self, due: Timestamp, history: History<'_>) -> bool {
        let was_in_progress = |execution: &Execution| {
            execution.dispatched_at() <= due && execution.finished_at.map_or(history.is_running, |end| due <= end)
        };
        self.job.forbids_overlap() && history.executions.iter().any(was_in_progress)
    }

    /// Returns the times after `after` at which the job was due and active. `origin` is a due time of an `@every` job.
    fn due_times(&self, origin: Timestamp, after: Timestamp) -> impl Iterator<Item = Timestamp> {
        let after = self.job.starts_at.map_or(after, |start| after.max(start - SignedDuration::from_nanos(1)));
        let previous = match self.schedule {
            Schedule::Every(period) => {
                let elapsed = after.duration_since(origin).as_secs();
                origin + SignedDuration::from_secs(elapsed - elapsed % period.as_secs())
            }
            _ => after,
        };
        let next = |time: &Timestamp| self.schedule.next_after(*time);
        successors(next(&previous), next).take_while(|due| self.job.is_active_at(*due))
    }

    fn unknown(&self, reason: &str) -> Finding {
        Finding { missed: None, unknown: Some(UnknownRuns { job: self.job.name.to_string(), reason: reason.into() }) }
    }
}

/// Returns when the `@every` period that was running at the start of the gap began. Only a run that the previous
/// scheduler dispatched shows that.
fn period_start(dispatches: &[Timestamp], interval: Interval, period: SignedDuration) -> Option<Timestamp> {
    let last = dispatches.iter().rfind(|dispatch| dispatch.as_second() <= interval.start.as_second())?;
    let last = Timestamp::from_second(last.as_second()).ok().filter(|_| *last >= interval.scheduler_since)?;
    Some(last).filter(|last| interval.start.duration_since(*last) < period)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use k8s_openapi::jiff::tz::TimeZone;

    use super::*;

    /// Seconds count from this midnight.
    const MIDNIGHT: i64 = 20_000 * 86_400;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(MIDNIGHT + second).unwrap()
    }

    fn gap(start: i64, end: i64) -> Interval {
        Interval {
            scheduler_since: at(0),
            start: at(start),
            uncertain_until: at(start + 20),
            idle_at: None,
            end: at(end),
            is_history_lost: false,
        }
    }

    fn job(schedule: &str) -> Job {
        Job { name: "job".into(), schedule: schedule.into(), ..Job::default() }
    }

    /// An execution that was dispatched 3 ms after `second`, and ran for `duration` seconds.
    fn run(second: i64, duration: Option<i64>) -> Execution {
        let group = (MIDNIGHT + second) * 1_000_000_000 + 3_000_000;
        let finished_at = duration.map(|duration| at(second + duration) + SignedDuration::from_millis(50));
        Execution { group, started_at: at(second), finished_at, ..Execution::default() }
    }

    fn evaluate(job: &Job, interval: Interval, executions: Option<&[Execution]>) -> Finding {
        let schedule = Schedule::parse(&job.name, &job.schedule, "", Some(&TimeZone::UTC)).unwrap();
        let history = executions.map(|executions| History { executions, is_running: false });
        Audit { job, schedule: &schedule, interval }.evaluate(history)
    }

    /// Returns the number of missed runs, and the first and last of their due times.
    fn missed(job: &Job, interval: Interval, executions: &[Execution]) -> Option<[i64; 3]> {
        let runs = evaluate(job, interval, Some(executions)).missed?;
        let second = |time: Timestamp| time.as_second() - MIDNIGHT;
        Some([runs.runs.try_into().unwrap(), second(runs.first_due), second(runs.last_due)])
    }

    #[test]
    fn names_the_runs_that_were_due_and_have_no_execution() {
        let outage = gap(3590, 4 * 3600 + 10);
        assert_eq!(missed(&job("@hourly"), outage, &[run(3600, None)]), Some([3, 7200, 14_400]));
        assert_eq!(missed(&job("0 0 2 * * *"), outage, &[]), Some([1, 7200, 7200]));
        assert_eq!(missed(&job("0 0 5 * * *"), outage, &[]), None);
        assert_eq!(missed(&job(&format!("@at {}", at(5000))), outage, &[]), Some([1, 5000, 5000]));
        assert_eq!(missed(&job(&format!("@after {} <P1D", at(5000))), outage, &[run(14_409, Some(1))]), None);
    }

    #[test]
    fn ignores_times_at_which_the_job_was_not_active() {
        let job = Job { starts_at: Some(at(7200)), expires_at: Some(at(11_000)), ..job("@hourly") };
        assert_eq!(missed(&job, gap(0, 20_000), &[]), Some([2, 7200, 10_800]));
    }

    #[test]
    fn a_run_that_forbid_would_have_skipped_anyway_is_not_missed() {
        let job = Job { concurrency: "forbid".into(), ..job("*/10 * * * * *") };
        assert_eq!(missed(&job, gap(5, 45), &[run(0, Some(25))]), Some([2, 30, 40]));
        assert_eq!(missed(&job, gap(5, 45), &[run(0, None)]), Some([4, 10, 40]), "that run may have died");
    }

    #[test]
    fn an_every_job_is_due_one_period_after_its_last_run() {
        assert_eq!(missed(&job("@every 1h"), gap(3000, 4000), &[run(100, Some(1))]), Some([1, 3700, 3700]));
        assert_eq!(evaluate(&job("@every 1h"), gap(3000, 3500), Some(&[run(100, Some(1))])), Finding::default());
        assert_eq!(evaluate(&job("@every 1h"), gap(3000, 3500), Some(&[])), Finding::default());
        assert!(evaluate(&job("@every 1h"), gap(3000, 7000), Some(&[])).unknown.is_some());
    }

    #[test]
    fn a_change_of_leader_since_the_last_run_has_restarted_the_every_period() {
        let finding = |start, end| {
            let interval = Interval { scheduler_since: at(4000), ..gap(start, end) };
            evaluate(&job("@every 1h"), interval, Some(&[run(3700, Some(1))]))
        };
        assert_eq!(finding(7200, 7400), Finding::default());
        assert!(finding(7500, 7700).unknown.is_some());
    }

    #[test]
    fn a_run_that_started_late_after_a_freeze_is_not_missed() {
        assert_eq!(missed(&job("0 0 2 * * *"), gap(7000, 8000), &[run(7999, Some(1))]), None);
    }

    #[test]
    fn a_run_that_may_have_started_is_unknown_without_its_history() {
        let lost = Interval { is_history_lost: true, ..gap(3590, 7300) };
        let finding = evaluate(&job("@hourly"), lost, Some(&[]));
        assert_eq!((finding.missed.unwrap().first_due, finding.unknown.is_some()), (at(7200), true));
        assert!(evaluate(&job("0 0 2 * * *"), lost, Some(&[])).unknown.is_none());

        assert!(evaluate(&job("@hourly"), gap(3590, 7300), None).missed.is_none());
        assert!(evaluate(&job("0 0 2 * * *"), gap(3590, 7300), None).missed.is_some());
    }

    #[test]
    fn a_run_that_was_due_while_the_new_scheduler_was_seen_idle_is_missed_without_its_history() {
        let finding = |idle_at: Option<i64>| {
            evaluate(&job("0 0 2 * * *"), Interval { idle_at: idle_at.map(at), ..gap(3000, 7210) }, None)
        };
        assert_eq!([Some(7209), Some(7199), None].map(|idle| finding(idle).missed.is_some()), [true, false, false]);
    }

    #[test]
    fn runs_whose_executions_dkron_has_deleted_are_not_missed() {
        let executions: Vec<_> = (900..1000).map(|second| run(second, Some(0))).collect();
        assert_eq!(missed(&job("* * * * * *"), gap(0, 1002), &executions), Some([3, 1000, 1002]));
    }

    #[test]
    fn stops_counting_in_a_very_long_gap() {
        let runs = evaluate(&job("* * * * * *"), gap(0, 86_400 * 365), Some(&[])).missed.unwrap();
        assert_eq!((runs.runs, runs.at_least), (MAX_COUNTED_RUNS, true));
    }

    #[test]
    fn the_report_equals_what_a_simulated_scheduler_missed() {
        for seed in 0..500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let period = [1, 2, 5, 15, 30][random.usize(..5)];
            let stopped = random.i64(100..130);
            let resumed = stopped + random.i64(0..60);
            let interval = gap(stopped - random.i64(1..20), resumed + random.i64(0..3));
            let due = (60..resumed + 8).filter(|second| second % period == 0);
            let (lost, ran): (BTreeSet<_>, BTreeSet<_>) = due.partition(|second| (stopped..resumed).contains(second));
            let executions: Vec<_> = ran.iter().map(|second| run(*second, random.bool().then_some(0))).collect();

            let count = lost.len().try_into().unwrap();
            let expected = lost.first().zip(lost.last()).map(|(first, last)| [count, *first, *last]);
            assert_eq!(missed(&job(&format!("*/{period} * * * * *")), interval, &executions), expected, "seed {seed}");
        }
    }
}
