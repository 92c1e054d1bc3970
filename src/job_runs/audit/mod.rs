//! Decides which runs were missed: for every time at which an enabled job was due, there must be an execution. Does no
//! I/O.
//!
//! A job is checked from its mark on. The mark moves past a due time once the run has an execution, was rightly skipped,
//! or has been reported. The due times come from the schedule and not from dkron's field `next`, because a restart
//! recomputes that field, and because it also advances for a run that is never dispatched.
//!
//! | module | question |
//! | --- | --- |
//! | `changes` | What has happened to the job since the last round? |
//! | `due` | When was it due? |
//! | `lateness` | Can a run still start? |
//! | `cause` | What was seen to prevent it? |
//! | `evidence` | What does the [rule](super::rule) need to know about it? |

mod cause;
mod changes;
mod due;
mod evidence;
mod lateness;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};

pub use changes::Previous;
pub use lateness::{Backlog, dispatch_limit};

use super::Jobs;
use super::history::History;
use super::report::{Cause, DISPATCH_DELAY, Gap, JobMark, JobStamp, Miss, NodeHistory, Trigger};
use super::rule::{self, Verdict};
use super::schedule::Schedule;
use crate::dkron::types::{Execution, Job};
use due::Due;

/// How long a child's due time stays undecided while a later run of its parent may have been credited with its run.
const MAX_AMBIGUITY: SignedDuration = SignedDuration::from_mins(5);

/// What one round of the audit knows about the cluster.
#[derive(Clone, Copy)]
pub struct Audit<'a> {
    pub jobs: &'a Jobs,
    /// See [`super::report::Report::restored_at`].
    pub restored_at: Option<Timestamp>,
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
    /// See [`dispatch_limit`].
    pub dispatch_limit: SignedDuration,
}

/// What the search for blocked jobs has found out about unfinished executions, by job name.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// The run is active, although no server is waiting for its result.
    pub running: BTreeSet<String>,
    pub blocked: BTreeSet<String>,
    /// When the job last had an unfinished execution. A closed one does not show when it was closed.
    pub last_seen: BTreeMap<String, Timestamp>,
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
    /// One entry for each series of missed runs with the same cause. Its outcome is `Lost` or `Unknown`. It has a
    /// stamp if the job may be started for it.
    pub misses: Vec<Miss>,
}

/// The audit of one enabled job.
pub struct JobAudit<'a> {
    audit: &'a Audit<'a>,
    job: &'a Job,
    schedule: Schedule,
    mark: JobMark,
    /// When the job's schedule is next due after this round.
    next_due: Option<Timestamp>,
}

impl<'a> JobAudit<'a> {
    /// # Errors
    /// Returns the reason why the job's schedule cannot be evaluated.
    pub fn new(audit: &'a Audit<'a>, job: &'a Job, previous: Previous) -> Result<Self, String> {
        let schedule = Schedule::of(job, &audit.jobs.zones)?;
        let mut this = Self { audit, job, next_due: schedule.next_after(audit.until), schedule, mark: previous.mark };
        this.mark_changes(previous);
        if let Some(period) = this.period() {
            this.next_due = due::next_in_phase(this.period_start(None, audit.until), period, audit.until);
        }
        Ok(this)
    }

    /// Returns how much [`Self::check`] depends on the executions, or `None` if they make no difference.
    pub fn need(&self) -> Option<Need> {
        let due_times = self.due_times(None);
        let Some(first) = due_times.first() else {
            let has_unseen_start = self.job.last_result() > self.mark.period_start.map(|_| self.checked_until());
            return (self.period().is_some() && has_unseen_start).then_some(Need::ConfirmsRun);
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

    pub fn next_due(&self) -> Option<Timestamp> {
        self.next_due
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
        let mut skipped = None;
        for due in due_times {
            let evidence = self.collect_evidence(&due, history);
            let miss = Miss { trigger: due.trigger, ..Miss::new(&self.job.name, due.at, evidence.cause) };
            match rule::judge(evidence) {
                Verdict::Undecided => {
                    // The job list shows only the latest result, so earlier runs may have been due as well.
                    let is_exact = history.is_some() || due.trigger == Trigger::Schedule;
                    undecided = Some(if is_exact { due.at } else { self.checked_until() });
                    break;
                }
                Verdict::NotMissed if !evidence.was_due && evidence.cause == Cause::Unknown => skipped = Some(due.at),
                Verdict::NotMissed | Verdict::Obsolete => {}
                Verdict::Unknown(doubt) => self.add(&mut misses, &due, Miss { outcome: doubt.into(), ..miss }),
                Verdict::Missed => {
                    let stamp = (!due.is_part_of_a_run(history)).then(|| JobStamp::of(self.job));
                    self.add(&mut misses, &due, Miss { stamp, ..miss });
                }
            }
        }

        let behind = undecided.map(|due| self.checked_until().max(due - SignedDuration::from_nanos(1)));
        let checked_until = behind.unwrap_or(self.audit.until);
        let mark = JobMark {
            checked_until: behind,
            known_since: self.mark.known_since.filter(|since| *since > checked_until),
            period_start: self.period().map(|period| self.marked_period_start(period, history, checked_until)),
            doubt: self.mark.doubt.filter(|doubt| doubt.until > checked_until),
            never_runs: self.find_never_runs(skipped),
        };
        Finding { mark, misses }
    }

    /// Keeps the mark's time for as long as the job starts at whole periods after it, so that its runs cause no write.
    fn marked_period_start(&self, period: SignedDuration, history: Option<&History>, time: Timestamp) -> Timestamp {
        let start = self.period_start(history, time).as_second();
        let delay = |marked: &Timestamp| (start - marked.as_second()).rem_euclid(period.as_secs());
        let marked = self.mark.period_start.filter(|marked| delay(marked) <= DISPATCH_DELAY.as_secs());
        // Whole seconds take much less space.
        Timestamp::from_second(marked.map_or(start, Timestamp::as_second)).unwrap_or(time)
    }

    fn add(&self, misses: &mut Vec<Miss>, due: &Due<'_>, miss: Miss) {
        let gap = |miss: &Miss| self.audit.gaps.iter().position(|gap| gap.contains(miss.last_due));
        let is_same_series = |last: &&mut Miss| {
            (last.trigger, last.cause, &last.outcome, last.stamp, gap(last))
                == (miss.trigger, miss.cause, &miss.outcome, miss.stamp, gap(&miss))
        };
        if let Some(last) = misses.last_mut().filter(is_same_series) {
            last.runs += 1;
            last.last_due = due.at;
            last.at_least |= due.follows_omitted;
        } else {
            misses.push(Miss { at_least: due.follows_omitted, ..miss });
        }
    }

    /// Removes the due times that have an execution, or a result whose execution dkron has erased.
    fn remove_started(&self, due_times: &mut Vec<Due<'_>>, history: &History) {
        // A run is in `/v1/busy` before its execution is stored.
        let executions = || history.own.iter().chain(self.dispatched(&self.job.name));
        let is_retried =
            |failed: &Execution| executions().any(|other| other.is_same_run(failed) && other.attempt > failed.attempt);
        due_times.retain(|due| due.trigger != Trigger::Retry || !due.after.is_some_and(is_retried));

        // Each start counts for the latest due time before it that has no run yet. It can be very late: a dkron that was
        // frozen starts each overdue job once.
        let starts = executions().filter(|run| run.has_started()).map(Execution::dispatched_at);
        let starts: BTreeSet<_> = starts.chain(history.erased_results(self.job)).collect();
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

    pub fn checked_until(&self) -> Timestamp {
        self.mark.checked_until.unwrap_or(self.audit.checked_until)
    }

    /// The period of an `@every` job.
    fn period(&self) -> Option<SignedDuration> {
        if let Schedule::Every(period) = self.schedule { Some(period) } else { None }
    }

    fn scheduler_start(&self) -> Option<Timestamp> {
        self.audit.gaps.last().map(|gap| gap.end)
    }

    fn parent(&self) -> Option<&Job> {
        self.audit.jobs.get(&self.job.parent_job)
    }

    fn dispatched<'s>(&'s self, job: &'s str) -> impl Iterator<Item = &'s Execution> {
        self.audit.dispatched.iter().filter(move |execution| execution.job_name == job)
    }
}
