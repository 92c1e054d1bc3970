//! Decides which runs were missed: for every time at which an enabled job was due, there must be an execution. Does no
//! I/O.
//!
//! A job's *mark* ([`JobMark`]) says how far it has been checked. For each new job list, the caller creates a
//! [`JobAudit`] for every job, reads the executions if [`JobAudit::need`] asks for them, and gets the misses and the
//! new mark from [`JobAudit::check`].
//!
//! The mark moves past a due time once the run has an execution, was rightly skipped, or has been reported. Until then
//! the run is *undecided*. The due times come from the schedule and not from dkron's field `next`, because a restart
//! recomputes that field, and because it also advances for a run that is never dispatched.
//!
//! | module | question |
//! | --- | --- |
//! | `changes` | What has happened to the job since the last round? |
//! | `due` | When was it due? |
//! | `starts` | Which executions and log lines belong to a due time? |
//! | `overlap` | Which other runs were in its way? |
//! | `partial` | Has the run reached all of its nodes? |
//! | `unexpected` | Has dkron given up on a run that has no due time? |
//! | `dispatch_limit` | How long does dkron try to reach a node? |
//! | `gather`, `evidence` | What is known about one due time? |
//! | `rule` | Was the run missed? Only this module can allow a catch-up. |
//! | `wait` | Is it too early to say? |
//! | `explain` | Which cause and which doubt does the user read? |

mod changes;
mod dispatch_limit;
mod due;
mod evidence;
mod explain;
mod gather;
mod overlap;
mod partial;
mod rule;
mod starts;
#[cfg(test)]
mod tests;
mod unexpected;
mod wait;

use std::fmt;
use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

pub use changes::Previous;
pub use dispatch_limit::dispatch_limit;

use super::Jobs;
use super::activity::{Activity, Unfinished};
use super::history::History;
use super::logs::Logs;
use super::report::{
    Cause, DISPATCH_DELAY, Doubt, Gap, HeldBack, JobMark, JobStamp, Miss, NodeHistory, Proof, Trigger,
};
use super::schedule::Schedule;
use crate::dkron::types::{Execution, Job};
use due::Due;
use evidence::Evidence;
use explain::Explanation;
use partial::Reach;
use rule::Verdict;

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
    /// See [`Activity::dispatched`].
    pub dispatched: Option<&'a [Execution]>,
    /// The same from the previous round.
    pub dispatched_before: &'a [Execution],
    /// Whether dkron has failed to list the executions of the job that is being checked.
    pub has_read_failed: bool,
    pub unfinished: &'a Unfinished,
    pub logs: &'a Logs,
    /// See [`dispatch_limit()`].
    pub dispatch_limit: SignedDuration,
}

/// How much the check of a job depends on its executions. The greatest need sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Only the executions can show whether the job has run.
    Required,
    /// The job was only due while it was paused or no scheduler was running, and has no result since.
    ConfirmsMiss,
    /// The job list shows that the job has run, or is running.
    ConfirmsRun,
}

/// The result of checking one job.
#[derive(Debug)]
pub struct CheckedJob {
    pub mark: JobMark,
    /// One entry for each series of missed runs with the same cause. Its outcome is `Lost` or `Unknown`. It has a
    /// stamp if the job may be started for it.
    pub misses: Vec<Miss>,
    pub judgements: Vec<Judgement>,
}

/// Why one due time is among the misses. It is only for the debug log, and holds no text of the job.
#[derive(Debug)]
pub struct Judgement {
    verdict: Verdict,
    evidence: Evidence,
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, from {:?}", self.verdict, self.evidence)
    }
}

/// The audit of one enabled job.
pub struct JobAudit<'a> {
    audit: &'a Audit<'a>,
    job: &'a Job,
    schedule: Schedule,
    mark: JobMark,
    /// When the job's schedule is next due after this round.
    next_due: Option<Timestamp>,
    /// See [`Miss::tried_until`].
    tried_until: Option<Timestamp>,
}

impl<'a> JobAudit<'a> {
    /// Prepares the check of `job`, and brings its mark up to date with what has changed since the `previous` round.
    ///
    /// # Errors
    /// Returns the reason why the job's schedule cannot be evaluated.
    pub fn new(audit: &'a Audit<'a>, job: &'a Job, previous: &Previous) -> Result<Self, String> {
        let schedule = Schedule::of(job, &audit.jobs.zones)?;
        let Previous { mark, tried_until, .. } = *previous;
        let mut this = Self { audit, job, next_due: schedule.next_after(audit.until), schedule, mark, tried_until };
        this.mark_changes(previous);
        if let Some(period) = this.period() {
            this.next_due = due::next_in_phase(this.period_start(None, audit.until), period, audit.until);
        }
        this.next_due = this.next_due.into_iter().chain(this.mark.timer_ends_at).min();
        Ok(this)
    }

    /// Returns how much [`Self::check`] depends on the executions, or `None` if they make no difference.
    pub fn need(&self) -> Option<Need> {
        let due_times = self.due_times(None);
        let Some(first) = due_times.first() else {
            // Nothing is due. But a new start of an `@every` job, such as one by hand, begins a new period.
            let has_unseen_start = self.job.last_result() > self.mark.period_start.map(|_| self.checked_until());
            return (self.period().is_some() && has_unseen_start).then_some(Need::ConfirmsRun);
        };
        let was_idle = |due: &Due<'_>| self.audit.gaps.iter().any(|gap| gap.was_idle_at(due.at));
        Some(if self.has_latest_result(&due_times) {
            Need::ConfirmsRun
        } else if self.is_silent_since(first.at) && (self.job.is_paused() || due_times.iter().all(was_idle)) {
            Need::ConfirmsMiss
        } else {
            Need::Required
        })
    }

    pub fn next_due(&self) -> Option<Timestamp> {
        self.next_due
    }

    /// Compares the due times with the executions. `history` is `None` if they have not been read.
    ///
    /// The due times are judged oldest first. The mark stops before the first undecided one, so the next round judges
    /// all later ones again. Their misses are therefore *held back*: counted in the mark, but not reported yet.
    pub fn check(&self, history: Option<&History>) -> CheckedJob {
        let mut due_times = self.due_times(history);
        let lines = if due_times.is_empty() { Vec::new() } else { self.unmatched_lines(history) };
        self.match_starts(&mut due_times, history, &lines);
        let mut misses = Vec::new();
        let mut judgements = Vec::new();
        let mut undecided = None;
        // The latest due time of an `@every` job that a save has moved.
        let mut postponed = None;
        let mut held_back = None;
        for (index, due) in due_times.iter().enumerate() {
            let span = self.span_of(due, &due_times[index + 1..]);
            let evidence = self.gather(due, span.clone(), &lines, history);
            let undecided_since = self.undecided_since(due, history);
            let verdict = rule::judge(&evidence);
            let mut miss = Miss::new(&self.job.name, due.at, explain::find_cause(&evidence)).with_trigger(due.trigger);
            miss.at_least = due.follows_omitted;
            let miss = match verdict {
                Verdict::NotDue => continue,
                Verdict::Started => match self.find_reach(due, span, &lines, history) {
                    Reach::AllNodes => continue,
                    Reach::StillSending => {
                        undecided.get_or_insert(undecided_since);
                        continue;
                    }
                    Reach::SomeNodes(cause) => {
                        miss.cause = cause;
                        miss.with_outcome(Doubt::PartlyStarted.into())
                    }
                },
                // More evidence can still change either of the verdicts below, but a run in a pause waits for none.
                _ if verdict != Verdict::Missed(Proof::Paused) && wait::is_too_early(&evidence) => {
                    undecided.get_or_insert(undecided_since);
                    continue;
                }
                Verdict::Missed(proof) => {
                    miss.proof = Some(proof);
                    // The retry of a run on several nodes gets no stamp, and so is not caught up.
                    miss.with_stamp((!due.is_part_of_a_run(history)).then(|| JobStamp::of(self.job)))
                }
                Verdict::Unknown => match explain::explain(&evidence) {
                    Explanation::Doubt(doubt) => {
                        miss.node = self.find_suspected_node(due, &lines);
                        miss.with_outcome(doubt.into())
                    }
                    Explanation::Postponed if undecided.is_none() => {
                        postponed = Some(due.at);
                        continue;
                    }
                    _ => continue,
                },
            };
            if undecided.is_some() {
                hold_back(&mut held_back, &miss);
            } else {
                judgements.push(Judgement { verdict, evidence });
                self.add(&mut misses, miss);
            }
        }
        let mark = self.next_mark(history, undecided, held_back);
        self.add_unexpected(&mut misses, &due_times, history, mark.checked_until.unwrap_or(self.audit.until));
        let has_started = due_times.iter().any(|due| due.start != due::Start::None);
        let never_runs = self.find_never_runs(postponed, has_started);
        CheckedJob { mark: JobMark { never_runs, ..mark }, misses, judgements }
    }

    /// The time before which the mark has to stop if `due` stays undecided.
    fn undecided_since(&self, due: &Due<'_>, history: Option<&History>) -> Timestamp {
        // The job list shows only the latest result, so earlier runs may have been due as well.
        let is_exact = history.is_some() || due.trigger == Trigger::Schedule;
        if is_exact { due.at } else { self.checked_until() }
    }

    /// Moves the mark to the end of this round, or to just before the first undecided due time. The mark keeps only the
    /// notes that can still matter for a later due time.
    fn next_mark(
        &self,
        history: Option<&History>,
        undecided: Option<Timestamp>,
        held_back: Option<HeldBack>,
    ) -> JobMark {
        let behind = undecided.map(|due| self.checked_until().max(due - SignedDuration::from_nanos(1)));
        let checked_until = behind.unwrap_or(self.audit.until);
        let known_since = self.mark.known_since.filter(|since| *since > checked_until);
        let period_start = self.period().map(|period| self.marked_period_start(period, history, checked_until));
        JobMark {
            checked_until: behind,
            held_back: self
                .mark
                .held_back
                .filter(|held| history.is_none() && held.first_due > checked_until)
                .or(held_back),
            known_since,
            predates_gap: self.mark.predates_gap && known_since.is_some(),
            is_paused: self.mark.is_paused,
            resumed_by: self.mark.resumed_by.filter(|time| *time > checked_until),
            may_lack_timer_at: self.mark.may_lack_timer_at.filter(|due| *due > checked_until),
            period_start,
            timer_ends_at: self
                .mark
                .timer_ends_at
                .filter(|end| *end > checked_until)
                .or(self.earlier_timer(period_start)),
            before_gap: self.mark.before_gap.filter(|result| behind.is_some_and(|time| time < result.gap_end)),
            doubt: self.mark.doubt.filter(|doubt| doubt.until > checked_until),
            retagged_at: self.mark.retagged_at.filter(|time| *time > checked_until),
            late_result: self.mark.late_result.filter(|late| late.due_at > checked_until),
            never_runs: None,
        }
    }

    /// Keeps the mark's time for as long as the job starts at whole periods after it, so that its runs cause no write.
    fn marked_period_start(&self, period: SignedDuration, history: Option<&History>, time: Timestamp) -> Timestamp {
        let start = self.period_start(history, time).as_second();
        let delay = |marked: &Timestamp| (start - marked.as_second()).rem_euclid(period.as_secs());
        let marked = self.mark.period_start.filter(|marked| delay(marked) <= DISPATCH_DELAY.as_secs());
        // Whole seconds take much less space.
        Timestamp::from_second(marked.map_or(start, Timestamp::as_second)).unwrap_or(time)
    }

    /// Adds `miss`, or counts it in the last entry if both are alike and lie in the same gap or in none.
    fn add(&self, misses: &mut Vec<Miss>, miss: Miss) {
        let gap = |miss: &Miss| self.audit.gaps.iter().position(|gap| gap.contains(miss.last_due));
        let is_same_series = |last: &&mut Miss| {
            (last.trigger, last.cause, last.outcome(), last.stamp, gap(last))
                == (miss.trigger, miss.cause, miss.outcome(), miss.stamp, gap(&miss))
        };
        if let Some(last) = misses.last_mut().filter(is_same_series) {
            last.add_runs(&miss);
        } else {
            misses.push(miss);
        }
    }

    /// The time from a due time to the next. A child or a retry can start arbitrarily late.
    fn span_of(&self, due: &Due<'_>, later: &[Due<'_>]) -> Range<Timestamp> {
        let listed = later.iter().find(|later| later.trigger == Trigger::Schedule).map(|later| later.at);
        let next = listed.into_iter().chain(self.schedule.next_after(due.at)).min();
        let next = next.filter(|_| due.trigger == Trigger::Schedule);
        due.earliest_dispatch()..next.unwrap_or(Timestamp::MAX)
    }

    /// Whether the job is not running, and has had no result since `time`.
    fn is_silent_since(&self, time: Timestamp) -> bool {
        self.job.last_result() < Some(time) && !self.activity().is_busy(&self.job.name)
    }

    fn activity(&self) -> Activity<'a> {
        Activity { dispatched: self.audit.dispatched, unfinished: self.audit.unfinished }
    }

    /// The job's runs that were due until this time are decided.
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

    /// The job's executions in `/v1/busy`.
    fn dispatched<'s>(&'s self, job: &'s str) -> impl Iterator<Item = &'s Execution> {
        self.activity().dispatched_of(job)
    }
}

/// Counts a run that a fault has hit, and whose report waits for the verdict on an earlier run.
fn hold_back(held_back: &mut Option<HeldBack>, miss: &Miss) {
    let Miss { first_due: at, trigger, cause, .. } = *miss;
    if matches!(cause, Cause::Unknown | Cause::Paused) || miss.outcome().follows_an_edit() {
        return;
    }
    let held = held_back.get_or_insert(HeldBack { runs: 0, missed: 0, first_due: at, last_due: at, trigger, cause });
    (held.runs, held.last_due) = (held.runs + 1, at);
    held.missed += usize::from(!miss.is_unknown());
}
