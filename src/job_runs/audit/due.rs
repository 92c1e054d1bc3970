//! Lists the times at which a job was due: by its schedule, after its parent's success, and after a failed attempt.
//!
//! [`JobAudit::due_times`] merges the three kinds. A cron expression or `@at` gives fixed times. An `@every` job is due
//! at whole periods after its last start: with `@every 10m` and a start at 12:03, at 12:13, 12:23 and so on.

use std::collections::BTreeMap;
use std::iter::successors;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::JobAudit;
use crate::dkron::types::{Execution, GivenUp, Job};
use crate::job_runs::history::History;
use crate::job_runs::report::{DISPATCH_DELAY, Trigger};
use crate::job_runs::schedule::Schedule;

/// Of the due times in one interval, only this many at its start and at its end are listed.
pub(super) const MAX_DUE_TIMES: usize = 120;

/// dkron waits half a second per attempt before a retry, and at most this much more after a long run.
const RETRY_BACKOFF: SignedDuration = SignedDuration::from_secs(10);

/// A node's clock may be corrected by this much during a run.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(1);

/// A time at which a run should have started.
#[derive(Clone, Copy, Debug)]
pub(super) struct Due<'a> {
    pub at: Timestamp,
    pub trigger: Trigger,
    /// The execution of the parent or the failed attempt, if it has been read.
    pub after: Option<&'a Execution>,
    /// Whether the parent was retried on one of several nodes. Another node may have succeeded before that one had an
    /// execution, and dkron has then started the child at once.
    may_be_early: bool,
    /// Whether earlier due times were left out.
    pub follows_omitted: bool,
    pub start: Start,
}

/// What shows the start of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    None,
    /// Only a node's log line, at this time.
    Received(Timestamp),
    /// An execution, or the job's last result.
    Recorded,
}

impl Due<'_> {
    fn new(at: Timestamp, trigger: Trigger) -> Self {
        Self { at, trigger, after: None, may_be_early: false, follows_omitted: false, start: Start::None }
    }

    /// The earliest time at which the run can have been dispatched, on the leader's clock. The end of the run before it
    /// is on the clock of its node, so only that run's duration is used.
    pub fn earliest_dispatch(&self) -> Timestamp {
        let end = |after: &Execution| {
            let duration = after.ended_at()?.duration_since(after.started_at) - CLOCK_TOLERANCE;
            after.dispatched_at().checked_add(duration.max(SignedDuration::ZERO)).ok()
        };
        self.after
            .and_then(|after| if self.may_be_early { Some(after.dispatched_at()) } else { end(after) })
            .unwrap_or(self.at)
    }

    /// How long dkron may wait on purpose before it dispatches the run.
    pub fn backoff(&self) -> SignedDuration {
        let attempt = self.after.map_or(0, |failed| failed.attempt);
        let backoff = RETRY_BACKOFF + SignedDuration::from_millis(500 * i64::from(attempt));
        if self.trigger == Trigger::Retry { backoff } else { SignedDuration::ZERO }
    }

    /// Whether this is the retry of a run on several nodes. dkron retries only the node that has failed, so starting
    /// the job would repeat more than this run.
    pub fn is_part_of_a_run(&self, history: Option<&History>) -> bool {
        let failed = self.after.filter(|_| self.trigger == Trigger::Retry);
        let is_elsewhere =
            |failed: &Execution, other: &Execution| other.group == failed.group && !other.is_same_run(failed);
        failed.zip(history).is_some_and(|(failed, history)| history.own.iter().any(|other| is_elsewhere(failed, other)))
    }
}

impl JobAudit<'_> {
    /// Returns the due times that have not been checked yet, oldest first. Without `history`, the job list stands in
    /// for the executions: it shows the latest result of each job.
    pub(super) fn due_times<'h>(&self, history: Option<&'h History>) -> Vec<Due<'h>> {
        let mut others = self.after_parent(history);
        others.extend(self.after_failure(history));
        self.postpone_after_late_result(&mut others, history);
        let mut due_times = self.by_schedule(history);
        // dkron's own timer for an `@every` job is a due time too. See `earlier_timer`.
        let timer = self.mark.timer_ends_at.filter(|end| due_times.iter().all(|due| due.at != *end));
        others.extend(timer.map(|end| Due::new(end, Trigger::Schedule)));
        due_times.extend(others.into_iter().filter(|due| self.checked_until() < due.at && due.at <= self.audit.until));
        due_times.retain(|due| self.job.is_active_at(due.at));
        due_times.sort_by_key(|due| due.at);
        due_times
    }

    /// A result can appear after the mark has passed its time. This moves the due times that follow from it to after
    /// the mark, so that they are still checked.
    fn postpone_after_late_result(&self, follow_ups: &mut [Due<'_>], history: Option<&History>) {
        let Some(late) = self.mark.late_result else { return };
        let mut executions = history.iter().flat_map(|history| history.parent.iter().chain(&history.own));
        let late_run = executions.find(|run| run.ended_at() == Some(late.ended_at));
        let follows_it =
            |after: &Execution| late_run.is_some_and(|run| (run.group, run.attempt) == (after.group, after.attempt));
        for due in follow_ups.iter_mut().filter(|due| due.after.is_none_or(follows_it)) {
            due.at = due.at.max(late.due_at);
        }
    }

    /// The times between the mark and the end of this round at which the job's own schedule was due.
    fn by_schedule<'h>(&self, history: Option<&History>) -> Vec<Due<'h>> {
        let until = self.job.expires_at.map_or(self.audit.until, |end| end.min(self.audit.until));
        let Schedule::Every(period) = self.schedule else {
            let after = self.job.active_after(self.checked_until());
            return list(after, until, |time| self.schedule.next_after(time));
        };
        // Each start begins a new period.
        let origin = self.period_start(history, self.checked_until());
        let later_starts = history.iter().flat_map(|history| history.starts()).filter(|start| *start > origin);
        let starts: Vec<_> = [origin].into_iter().chain(later_starts).collect();
        let ends = starts.iter().skip(1).chain([&until]);
        let in_period = |(start, end): (&Timestamp, &Timestamp)| {
            let after = self.job.active_after(self.checked_until().max(*start));
            list(after, until.min(*end), |time| next_in_phase(*start, period, time))
        };
        starts.iter().zip(ends).flat_map(in_period).collect()
    }

    /// The time from which the periods of an `@every` job are counted at `time`: its last known start.
    pub(super) fn period_start(&self, history: Option<&History>, time: Timestamp) -> Timestamp {
        let last_start = history.and_then(|history| history.starts().into_iter().rfind(|start| *start <= time));
        let estimate = || self.job.last_result().filter(|end| *end <= time).unwrap_or(self.checked_until());
        last_start.max(self.mark.period_start).unwrap_or_else(estimate)
    }

    /// When dkron's own timer for an `@every` job ends, if that is before the end of the period. A run by hand or a
    /// catch-up begins a new period for the audit, but not for dkron.
    pub(super) fn earlier_timer(&self, period_start: Option<Timestamp>) -> Option<Timestamp> {
        let end = next_in_phase(period_start?, self.period()?, self.audit.until)?;
        self.job.next.filter(|next| self.audit.until < *next && *next < end - DISPATCH_DELAY)
    }

    /// A job's children are due when the last attempt of one run has succeeded on every node.
    pub(super) fn after_parent<'h>(&self, history: Option<&'h History>) -> Vec<Due<'h>> {
        if self.audit.jobs.starts_after_parent(self.job) == 0 {
            return Vec::new();
        }
        let Some(history) = history else {
            let success = self.parent().and_then(|parent| parent.last_success);
            return success.map(|at| Due::new(at.min(self.audit.until), Trigger::Parent)).into_iter().collect();
        };
        let mut runs = BTreeMap::<_, Vec<_>>::new();
        for execution in &history.parent {
            runs.entry(execution.group).or_default().push(execution);
        }
        let succeeded = runs.into_values().filter(|executions| {
            executions.iter().all(|run| executions.iter().any(|other| other.success && other.is_same_run(run)))
        });
        let follow_last = |executions: Vec<&'h Execution>| {
            let last = executions.iter().max_by_key(|last| last.ended_at())?;
            let may_be_early =
                executions.iter().any(|run| !run.success) && executions.iter().any(|run| !run.is_same_run(last));
            Some(Due { may_be_early, ..due_after(last, Trigger::Parent)? })
        };
        succeeded.filter_map(follow_last).collect()
    }

    /// A retry is due at the end of each failed attempt, while the job has retries left.
    ///
    /// Up to dkron 4.0.9, an attempt with a broken stream gets no retry, because it may have succeeded. Only for those
    /// versions is the output read that shows it.
    fn after_failure<'h>(&self, history: Option<&'h History>) -> Vec<Due<'h>> {
        let Job { retries, last_error, .. } = self.job;
        let Some(history) = history else {
            let failure = last_error.filter(|_| *retries > 0);
            return failure.map(|at| Due::new(at.min(self.audit.until), Trigger::Retry)).into_iter().collect();
        };
        let needs_retry = |execution: &&Execution| {
            let has_failed = !execution.success && execution.has_started() && !execution.was_closed();
            has_failed && execution.attempt <= *retries && execution.given_up != Some(GivenUp::BrokenStream)
        };
        history.own.iter().filter(needs_retry).filter_map(|execution| due_after(execution, Trigger::Retry)).collect()
    }
}

/// The due time of the child or the retry that follows `execution`. `None` if that has not ended.
fn due_after(execution: &Execution, trigger: Trigger) -> Option<Due<'_>> {
    Some(Due { after: Some(execution), ..Due::new(execution.ended_at()?, trigger) })
}

/// Returns the first time after `after` that lies a whole number of periods after `start`. dkron's periods begin at a
/// whole second.
pub(super) fn next_in_phase(start: Timestamp, period: SignedDuration, after: Timestamp) -> Option<Timestamp> {
    let periods = (after.as_second() - start.as_second()).max(0) / period.as_secs() + 1;
    Timestamp::from_second(start.as_second().checked_add(periods.checked_mul(period.as_secs())?)?).ok()
}

/// Lists the times between `after` and `until`. If there are too many, it leaves out the middle, so that the latest one
/// is always among them.
fn list<'h>(after: Timestamp, until: Timestamp, next: impl Fn(Timestamp) -> Option<Timestamp>) -> Vec<Due<'h>> {
    let times_after = |after| successors(next(after), |time| next(*time)).take_while(|time| *time <= until);
    let due = |at| Due::new(at, Trigger::Schedule);
    let mut due_times: Vec<_> = times_after(after).take(MAX_DUE_TIMES).map(due).collect();
    let Some(listed_until) = due_times.get(MAX_DUE_TIMES - 1).map(|due| due.at) else { return due_times };
    // Bisect for a time after which some are left, but not too many. No two are less than a second apart.
    let (mut too_early, mut too_late) = (listed_until, until);
    let mut start = listed_until;
    while too_late.duration_since(too_early) > SignedDuration::from_secs(1) {
        match times_after(start).take(MAX_DUE_TIMES + 1).count() {
            0 => too_late = start,
            1..=MAX_DUE_TIMES => break,
            _ => too_early = start,
        }
        start = too_early + too_late.duration_since(too_early) / 2;
    }
    due_times.extend(times_after(start).map(due));
    if let Some(resumed) = due_times.get_mut(MAX_DUE_TIMES) {
        resumed.follows_omitted = next(listed_until) != Some(resumed.at);
    }
    due_times
}
