//! Decides what it means that a due time has no execution.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::due::Due;
use super::{Audit, History, JobAudit, MAX_AMBIGUITY};
use crate::dkron::types::{Execution, Job};
use crate::job_runs::report::{Cause, Trigger};
use crate::job_runs::schedule::Schedule;

/// How long after its due time a run can still start. dkron tries to reach an unresponsive node for 47 s.
const MAX_LATENESS: SignedDuration = SignedDuration::from_secs(55);

/// The same if dkron cannot be trying to reach a node: the job had none, or an earlier scheduler should have dispatched the
/// run and no node has failed since. It is long enough for Serf to notice such a failure, and for the check of `forbid` to
/// give up on a dead server.
const SHORT_LATENESS: SignedDuration = SignedDuration::from_secs(12);

/// dkron waits half a second per attempt before a retry, and at most this much more after a long run.
const RETRY_BACKOFF: SignedDuration = SignedDuration::from_secs(10);

/// How much each job that is due at the same time can delay a run. With 10,000 jobs, a dispatch takes dkron that long.
const DELAY_PER_DUE_JOB: SignedDuration = SignedDuration::from_millis(30);

/// dkron counts a run as unfinished for about this long after its end, until it has stored the result.
const RESULT_DELAY: SignedDuration = SignedDuration::from_millis(500);

/// How long a due time stays undecided until the search for blocked jobs has examined the job's unfinished execution.
const MAX_PROOF_DELAY: SignedDuration = SignedDuration::from_secs(90);

/// At a change of leader, dkron 4.1 records an unfinished execution of this age as failed, and starts no retry.
const STALE_AGE: SignedDuration = SignedDuration::from_hours(4);

/// How long a due time stays undecided because the job's executions have not been read.
const MAX_READ_DELAY: SignedDuration = SignedDuration::from_mins(10);

const HISTORY_LOST: &str = "it was due just before the cluster failed, and the executions were lost with the disks";
const HISTORY_NOT_READ: &str = "too many jobs were due to read the executions of each";
const PARENT_STUCK: &str = "dkron is stuck with an earlier child or a notification, and may still start the job";
const MAY_BE_STALE: &str = "its attempt failed after over four hours, which may only mean that its result was lost";
const JOB_WAS_NEW: &str = "the job was created, enabled or rescheduled at about that time";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The run may still start, or more has to be read.
    Undecided,
    /// dkron was right to skip the run, or has probably started it.
    NotMissed,
    Missed(Cause),
    /// The run may have started, or may not have been due.
    Unknown {
        cause: Cause,
        reason: &'static str,
    },
}

/// What kept a `forbid` job from starting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    RunInProgress,
    LostResult,
    /// The previous run has no result, and it is not known yet whether it is still active.
    Unexamined,
}

/// How far dkron may be behind with dispatching, because many jobs were due at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    delay: SignedDuration,
    until: Timestamp,
}

impl Backlog {
    /// Takes note of the number of jobs that are due and have no result. That number falls while dkron works, but the
    /// last run is still as late as the highest number says.
    pub fn update(&mut self, due_jobs: usize, now: Timestamp) {
        let delay = DELAY_PER_DUE_JOB * i32::try_from(due_jobs).unwrap_or(i32::MAX);
        if delay >= self.delay || now > self.until {
            *self = Self { delay, until: now + MAX_LATENESS + delay };
        }
    }
}

impl JobAudit<'_> {
    pub(super) fn judge(&self, due: &Due<'_>, history: Option<&History>) -> Verdict {
        let gaps = self.audit.gaps;
        let obstacle = history.and_then(|history| self.find_obstacle(due, history));
        let cause = self.find_cause(due, obstacle);
        if gaps.iter().any(|gap| gap.is_history_lost && due.at <= gap.stopped_by) {
            return Verdict::Unknown { cause, reason: HISTORY_LOST };
        }
        if obstacle == Some(Obstacle::RunInProgress) {
            return Verdict::NotMissed;
        }
        let was_idle = due.trigger == Trigger::Schedule && gaps.iter().any(|gap| gap.was_idle_at(due.at));
        let age = |time| self.audit.now.duration_since(self.scheduler_start().into_iter().fold(time, Timestamp::max));
        if self.may_still_start(due, was_idle)
            || (obstacle == Some(Obstacle::Unexamined) && age(due.at) < MAX_PROOF_DELAY)
        {
            return Verdict::Undecided;
        }
        let is_certain = due.trigger == Trigger::Schedule && (was_idle || cause == Cause::NoNode);
        if history.is_none() && !(is_certain && self.is_silent_since(due.at)) {
            let unread_since = if due.trigger == Trigger::Schedule { due.at } else { self.checked_until() };
            return if age(unread_since) < MAX_READ_DELAY {
                Verdict::Undecided
            } else if self.job.last_result() > Some(due.at) {
                Verdict::NotMissed
            } else {
                Verdict::Unknown { cause, reason: HISTORY_NOT_READ }
            };
        }
        let may_be_stale = |failed: &Execution| due.at.duration_since(failed.started_at) >= STALE_AGE;
        let reason = match due.trigger {
            Trigger::Parent if self.is_in_progress(due) => PARENT_STUCK,
            Trigger::Retry if due.after.is_some_and(may_be_stale) => MAY_BE_STALE,
            _ if self.is_before_first_seen(due) => JOB_WAS_NEW,
            _ => return Verdict::Missed(cause),
        };
        Verdict::Unknown { cause, reason }
    }

    fn may_still_start(&self, due: &Due<'_>, was_idle: bool) -> bool {
        let now = self.audit.now;
        let (active_at, backoff) = match due.trigger {
            Trigger::Parent if self.is_waiting_for_relatives(due) => return true,
            // The siblings' results only belong to this run of the parent if it is the latest.
            Trigger::Parent if self.follows_latest_success(due) => {
                let results = self.audit.jobs.children(&self.job.parent_job).filter_map(Job::last_result);
                (results.fold(due.at, Timestamp::max), SignedDuration::ZERO)
            }
            Trigger::Retry => {
                let attempt = due.after.map_or(0, |failed| failed.attempt);
                (due.at, RETRY_BACKOFF + SignedDuration::from_millis(500 * i64::from(attempt)))
            }
            _ => (due.at, SignedDuration::ZERO),
        };
        // If the restarted period of an `@every` job ends soon, that run counts as a late one.
        if let Some(restarted_due) = self.restarted_due(due) {
            return restarted_due < due.at + MAX_LATENESS && now < restarted_due + MAX_LATENESS;
        }
        let nodes = self.audit.nodes;
        let has_lost_node = || nodes.explain(self.job, due.at) == Some(Cause::NodeGone);
        let had_no_node = || due.trigger == Trigger::Schedule && nodes.had_no_node(self.job, due.at);
        let lateness = if was_idle {
            return false;
        } else if (Some(active_at) <= self.scheduler_start() && !has_lost_node()) || had_no_node() {
            SHORT_LATENESS
        } else {
            MAX_LATENESS
        };
        now < active_at + backoff + lateness + self.audit.backlog.delay
    }

    /// Whether a child may still be waiting for its turn, or may have started and been credited to a later due time.
    fn is_waiting_for_relatives(&self, due: &Due<'_>) -> bool {
        let Audit { jobs, nodes, dispatched, dispatched_before, now, .. } = *self.audit;
        let parent = &*self.job.parent_job;
        let is_later_chain =
            |run: &Execution| run.ended_at().is_some() && due.after.is_some_and(|after| run.group > after.group);
        let is_ambiguous = now.duration_since(due.at) <= MAX_AMBIGUITY && self.dispatched(parent).any(is_later_chain);
        // The previous round counts too, because no relative is in `/v1/busy` in the moment between two of them.
        let mut relatives = dispatched.iter().chain(dispatched_before);
        let is_relative =
            |run: &Execution| jobs.descends_from(&run.job_name, parent) && !nodes.has_failed(&run.node_name);
        // The parent's own execution is not listed if the server that dispatched it has restarted.
        is_ambiguous || ((self.is_in_progress(due) || self.follows_latest_success(due)) && relatives.any(is_relative))
    }

    fn follows_latest_success(&self, due: &Due<'_>) -> bool {
        self.parent().is_some_and(|parent| parent.last_success <= Some(due.at))
    }

    /// Whether the leader is still working on the parent's result. It keeps that execution in `/v1/busy` until all
    /// children have ended.
    pub(super) fn is_in_progress(&self, due: &Due<'_>) -> bool {
        due.after.is_some_and(|after| self.dispatched(&after.job_name).any(|other| other.group == after.group))
    }

    /// When the current scheduler first starts an `@every` job, if that is after `due`.
    fn restarted_due(&self, due: &Due<'_>) -> Option<Timestamp> {
        let Schedule::Every(period) = self.schedule else { return None };
        let gap = self.audit.gaps.last().filter(|gap| due.trigger == Trigger::Schedule && due.at > gap.end)?;
        gap.idle_at.unwrap_or(gap.end).checked_add(period).ok().filter(|restarted| *restarted > due.at)
    }

    fn scheduler_start(&self) -> Option<Timestamp> {
        self.audit.gaps.last().map(|gap| gap.end)
    }

    fn find_cause(&self, due: &Due<'_>, obstacle: Option<Obstacle>) -> Cause {
        let nodes = self.audit.nodes;
        let has_restarted_period = |period| {
            let mut restarts = self.audit.gaps.iter().map(|gap| due.at.duration_since(gap.end));
            due.trigger == Trigger::Schedule && restarts.any(|age| age.is_positive() && age < period)
        };
        match (due.trigger, due.after, &self.schedule) {
            _ if self.audit.gaps.iter().any(|gap| gap.contains(due.at)) => Cause::NoScheduler,
            _ if obstacle.is_some() => Cause::Blocked,
            // dkron sends a retry only to the node of the failed attempt.
            (Trigger::Retry, Some(failed), _) if !nodes.has_stayed(&failed.node_name, due.at) => Cause::NodeGone,
            (.., Schedule::Every(period)) if has_restarted_period(*period) => Cause::PeriodRestarted,
            _ => nodes.explain(self.job, due.at).unwrap_or(Cause::Unknown),
        }
    }

    /// Looks at the runs that were dispatched before `due`, if the job forbids overlapping runs.
    fn find_obstacle(&self, due: &Due<'_>, history: &History) -> Option<Obstacle> {
        if !self.job.forbids_overlap() || due.trigger == Trigger::Retry {
            return None;
        }
        let earlier = || history.own.iter().filter(|run| run.has_started() && run.dispatched_at() < due.at);
        let group = earlier().map(|execution| execution.group).max()?;
        let previous = || earlier().filter(|execution| execution.group == group);
        let is_dispatched = |execution: &Execution| self.audit.dispatched.iter().any(|other| other.is_same(execution));
        let was_in_progress = |execution: &Execution| match execution.ended_at() {
            Some(end) => !execution.was_closed() && due.at <= end + RESULT_DELAY,
            None if self.audit.unfinished.blocked.contains(&execution.job_name) => false,
            None => is_dispatched(execution) || self.audit.unfinished.running.contains(&execution.job_name),
        };
        let descendants = history.descendants.iter().filter(|run| run.group > group && run.dispatched_at() <= due.at);
        if earlier().chain(descendants).any(was_in_progress) {
            return Some(Obstacle::RunInProgress);
        }
        if self.audit.unfinished.blocked.contains(&*self.job.name) {
            Some(Obstacle::LostResult)
        } else if previous().any(|run| run.ended_at().is_none()) {
            Some(Obstacle::Unexamined)
        } else {
            previous().any(|run| run.was_closed() || is_dispatched(run)).then_some(Obstacle::LostResult)
        }
    }
}
