//! Decides which runs were missed: for every time at which an enabled job was due, there must be an execution. Does no
//! I/O.
//!
//! A job is checked from its mark on. The mark moves past a due time once the run has an execution, was rightly skipped,
//! or has been reported. dkron's field `next` is not used, because a restart recomputes it, and because it also advances
//! for a run that is never dispatched.
//!
//! | module | question |
//! | --- | --- |
//! | `due` | When was the job due? |
//! | `verdict` | Why does a due time have no execution? |
//! | `nodes` | Which nodes were alive at that time? |

mod due;
mod nodes;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::BTreeSet;

use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

pub use nodes::NodeHistory;
pub use verdict::Backlog;

use super::Jobs;
use super::report::{Cause, Gap, JobMark, Miss, Outcome, Trigger};
use super::schedule::Schedule;
use crate::dkron::types::{Execution, Job, MAX_EXECUTIONS};
use due::Due;
use verdict::Verdict;

/// If a new job is due again within this time, a due time before it was first seen is not examined.
const FREQUENT_PERIOD: SignedDuration = SignedDuration::from_mins(10);

/// How long a child's due time stays undecided while a later run of its parent may have been credited with its run.
const MAX_AMBIGUITY: SignedDuration = SignedDuration::from_mins(5);

/// What one round of the audit knows about the cluster.
#[derive(Clone, Copy)]
pub struct Audit<'a> {
    pub jobs: &'a Jobs,
    /// See [`super::report::Report::checked_since`].
    pub checked_since: Timestamp,
    /// The mark of every job that has none of its own.
    pub checked_until: Timestamp,
    /// Runs that were due until this time are examined.
    pub until: Timestamp,
    /// A time before `dispatched` and the executions were read.
    pub now: Timestamp,
    pub gaps: &'a [Gap],
    pub nodes: &'a NodeHistory,
    /// The executions in dkron's `/v1/busy`.
    pub dispatched: &'a [Execution],
    /// The same from the previous round.
    pub dispatched_before: &'a [Execution],
    pub unfinished: &'a Unfinished,
    pub backlog: Backlog,
    /// The time zone of dkron's container.
    pub zone: Option<&'a TimeZone>,
}

/// What the search for blocked jobs has found out about unfinished executions, by job name.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// The run is active, although no server is waiting for its result.
    pub running: BTreeSet<String>,
    pub blocked: BTreeSet<String>,
}

/// The stored executions of a job and of its relatives.
#[derive(Debug, Default)]
pub struct History {
    pub own: Vec<Execution>,
    pub parent: Vec<Execution>,
    /// Only needed for a `forbid` job, whose run lasts until those of its descendants have ended.
    pub descendants: Vec<Execution>,
}

impl History {
    /// When each run of the job was dispatched, oldest first. The attempts and nodes of one run share that time.
    fn starts(&self) -> Vec<Timestamp> {
        let started = self.own.iter().filter(|execution| execution.has_started());
        started.map(Execution::dispatched_at).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// How much the check of a job depends on its executions. The greatest need sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    Required,
    /// The job was only due while no scheduler was running, and has no result since.
    ConfirmsMiss,
    /// The job list shows that the job has run, or is running.
    ConfirmsRun,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    pub mark: JobMark,
    /// One entry for each series of missed runs with the same cause. Its outcome is `Lost` or `Unknown`.
    pub misses: Vec<Miss>,
    /// The last start of an `@every` job, if its executions were read.
    pub last_start: Option<Timestamp>,
}

/// The audit of one enabled job.
pub struct JobAudit<'a> {
    audit: &'a Audit<'a>,
    job: &'a Job,
    schedule: Schedule,
    mark: JobMark,
    /// See [`Finding::last_start`].
    last_start: Option<Timestamp>,
}

impl<'a> JobAudit<'a> {
    /// # Errors
    /// Returns the reason why the job's schedule cannot be evaluated.
    pub fn new(
        audit: &'a Audit<'a>,
        job: &'a Job,
        mark: JobMark,
        last_start: Option<Timestamp>,
    ) -> Result<Self, String> {
        Ok(Self { audit, job, schedule: Schedule::of(job, audit.zone)?, mark, last_start })
    }

    /// Returns how much [`Self::check`] depends on the executions, or `None` if they make no difference.
    pub fn need(&self) -> Option<Need> {
        let due_times = self.due_times(None);
        let Some(first) = due_times.first() else {
            let is_period_estimated = self.last_start.is_none() && self.job.last_result() > self.mark.period_start;
            return (self.is_periodic() && is_period_estimated).then_some(Need::ConfirmsRun);
        };
        let was_idle = |due: &Due<'_>| self.audit.gaps.iter().any(|gap| gap.was_idle_at(due.at));
        Some(if self.seems_to_have_run(&due_times) {
            Need::ConfirmsRun
        } else if self.is_silent_since(first.at) && due_times.iter().all(was_idle) {
            Need::ConfirmsMiss
        } else {
            Need::Required
        })
    }

    /// When the job's schedule is next due after this round.
    pub fn next_due(&self) -> Option<Timestamp> {
        match self.schedule {
            Schedule::Every(period) => due::next_in_phase(self.period_start(None), period, self.audit.until),
            _ => self.schedule.next_after(self.audit.until),
        }
    }

    /// Compares the due times with the executions. `history` is `None` if they have not been read.
    pub fn check(&self, history: Option<&History>) -> Finding {
        let mut due_times = self.due_times(history);
        match history {
            Some(history) => self.remove_started(&mut due_times, history),
            None if self.seems_to_have_run(&due_times) => due_times.clear(),
            None => {}
        }
        let mut misses = Vec::new();
        let mut undecided = None;
        let mut period_start = self.is_periodic().then(|| self.period_start(history));
        for due in due_times {
            let verdict = if self.may_predate_job(&due) { Verdict::NotMissed } else { self.judge(&due, history) };
            match verdict {
                Verdict::Undecided => {
                    // The job list shows only the latest result, so earlier runs may have been due as well.
                    let is_exact = history.is_some() || due.trigger == Trigger::Schedule;
                    undecided = Some(if is_exact { due.at } else { self.checked_until() });
                    break;
                }
                Verdict::NotMissed => {}
                Verdict::Missed(cause) => self.add(&mut misses, &due, cause, Outcome::Lost),
                Verdict::Unknown { cause, reason } => {
                    self.add(&mut misses, &due, cause, Outcome::Unknown { reason: reason.into() });
                }
            }
            if due.trigger == Trigger::Schedule {
                period_start = period_start.map(|_| due.at);
            }
        }

        let behind = undecided.map(|due| self.checked_until().max(due - SignedDuration::from_nanos(1)));
        let checked_until = behind.unwrap_or(self.audit.until);
        let starts = history.filter(|_| self.is_periodic()).map(History::starts).unwrap_or_default();
        let last_start = starts.into_iter().rfind(|start| *start <= checked_until);
        let known_start = if history.is_some() { last_start } else { self.last_start.or(self.job.last_result()) };
        let mark = JobMark {
            checked_until: behind,
            known_since: self.mark.known_since.filter(|since| *since > checked_until),
            period_start: period_start.filter(|start| Some(*start) > known_start),
        };
        // Without the executions, a result that is newer than the known start shows that this start is outdated.
        let is_current =
            |start: &Timestamp| history.is_none() && self.job.last_success < self.schedule.next_after(*start);
        Finding { mark, misses, last_start: last_start.or(self.last_start.filter(is_current)) }
    }

    fn add(&self, misses: &mut Vec<Miss>, due: &Due<'_>, cause: Cause, outcome: Outcome) {
        let miss = Miss { trigger: due.trigger, outcome, ..Miss::new(&self.job.name, due.at, cause) };
        let gap = |miss: &Miss| self.audit.gaps.iter().position(|gap| gap.contains(miss.last_due));
        let is_same_series = |last: &&mut Miss| {
            (last.trigger, last.cause, &last.outcome, gap(last)) == (miss.trigger, cause, &miss.outcome, gap(&miss))
        };
        if let Some(last) = misses.last_mut().filter(is_same_series) {
            last.runs += 1;
            last.last_due = due.at;
            last.at_least |= due.follows_omitted;
        } else {
            misses.push(Miss { at_least: due.follows_omitted, ..miss });
        }
    }

    /// Removes the due times that have an execution, or may have had one that dkron has deleted since.
    fn remove_started(&self, due_times: &mut Vec<Due<'_>>, history: &History) {
        if history.own.len() >= MAX_EXECUTIONS {
            let oldest = history.starts().first().copied().unwrap_or(Timestamp::UNIX_EPOCH);
            due_times.retain(|due| oldest.duration_since(due.at) < SignedDuration::from_secs(1));
        }
        // A run is in `/v1/busy` before its execution is stored.
        let executions = || history.own.iter().chain(self.dispatched(&self.job.name));
        let is_retried =
            |failed: &Execution| executions().any(|other| other.is_same_run(failed) && other.attempt > failed.attempt);
        due_times.retain(|due| due.trigger != Trigger::Retry || !due.after.is_some_and(is_retried));

        // Each start counts for the latest due time before it that has no run yet. It can be very late: a dkron that was
        // frozen starts each overdue job once.
        let starts: BTreeSet<_> = executions().filter(|run| run.has_started()).map(Execution::dispatched_at).collect();
        let next_due = self.due_after_round(due_times, history);
        let mut credited_chains = 0;
        for start in starts.into_iter().filter(|start| next_due.is_none_or(|due| *start < due)) {
            let is_candidate = |due: &Due<'_>| due.trigger != Trigger::Retry && due.earliest_dispatch() <= start;
            if let Some(index) = due_times.iter().rposition(is_candidate) {
                credited_chains += usize::from(self.is_in_progress(&due_times.remove(index)));
            }
        }
        // Children start one after the other. If several runs of the parent are working through theirs, a start may have
        // been credited to a later one that has yet to reach this child.
        due_times.retain(|due| {
            let is_excused = credited_chains > 0
                && due.trigger == Trigger::Parent
                && self.audit.now.duration_since(due.at) > MAX_AMBIGUITY
                && !self.is_in_progress(due);
            credited_chains -= usize::from(is_excused);
            !is_excused
        });
    }

    /// The first due time that a later round examines. A start after it belongs to that round.
    fn due_after_round(&self, due_times: &[Due<'_>], history: &History) -> Option<Timestamp> {
        let until = self.audit.until;
        let has_later_success = history.parent.iter().any(|run| run.success && run.ended_at() > Some(until));
        let last_scheduled = due_times.iter().rfind(|due| due.trigger == Trigger::Schedule);
        last_scheduled.and_then(|due| self.schedule.next_after(due.at)).or(has_later_success.then_some(until))
    }

    /// Whether the job list and `/v1/busy` are enough to believe that nothing was missed.
    fn seems_to_have_run(&self, due_times: &[Due<'_>]) -> bool {
        let [due] = due_times else { return false };
        self.job.last_success >= Some(due.at)
            || self.dispatched(&self.job.name).any(|execution| execution.dispatched_at() >= due.at)
    }

    /// Whether the job is not running, and has had no result since `time`.
    fn is_silent_since(&self, time: Timestamp) -> bool {
        let is_running = self.audit.unfinished.running.contains(&*self.job.name);
        self.job.last_result() < Some(time) && !is_running && self.dispatched(&self.job.name).next().is_none()
    }

    /// Whether a due time lies before a job was first seen, and is not worth an entry that says so.
    fn may_predate_job(&self, due: &Due<'_>) -> bool {
        let is_frequent = || self.schedule.next_after(due.at).is_some_and(|next| next < due.at + FREQUENT_PERIOD);
        self.is_before_first_seen(due) && (due.trigger == Trigger::Parent || is_frequent())
    }

    /// A retry follows from an execution, and a one-off job is meant to run even if it was created just too late.
    fn is_before_first_seen(&self, due: &Due<'_>) -> bool {
        let is_exempt = due.trigger == Trigger::Retry || matches!(self.schedule, Schedule::Once(_));
        Some(due.at) <= self.mark.known_since && !is_exempt
    }

    fn checked_until(&self) -> Timestamp {
        self.mark.checked_until.unwrap_or(self.audit.checked_until)
    }

    fn is_periodic(&self) -> bool {
        matches!(self.schedule, Schedule::Every(_))
    }

    fn parent(&self) -> Option<&Job> {
        self.audit.jobs.get(&self.job.parent_job)
    }

    fn dispatched<'s>(&'s self, job: &'s str) -> impl Iterator<Item = &'s Execution> {
        self.audit.dispatched.iter().filter(move |execution| execution.job_name == job)
    }
}
