//! Finds what was seen to prevent a run.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::due::Due;
use super::{Audit, JobAudit};
use crate::dkron::types::Execution;
use crate::job_runs::history::History;
use crate::job_runs::report::{Cause, DISPATCH_DELAY, Gap, Trigger};
use crate::job_runs::schedule::Schedule;

/// dkron counts a run as unfinished for about this long after its end, until it has stored the result.
const RESULT_DELAY: SignedDuration = SignedDuration::from_millis(500);

/// An execution is closed at most this long after it was last reported as unfinished.
const CLOSING_DELAY: SignedDuration = SignedDuration::from_secs(15);

/// What kept a `forbid` job from starting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    RunInProgress,
    LostResult,
    /// The previous run has no result, and it is not known yet whether it is still active.
    Unexamined,
}

impl JobAudit<'_> {
    pub(super) fn find_cause(&self, due: &Due<'_>, history: Option<&History>, obstacle: Option<Obstacle>) -> Cause {
        let Audit { gaps, nodes, .. } = *self.audit;
        let has_restarted_period = |period| {
            let mut restarts = gaps.iter().map(|gap| due.at.duration_since(gap.end));
            restarts.any(|age| age.is_positive() && age < period)
        };
        // dkron skips a `forbid` job unless every server says that it is not running.
        let has_skipped = || self.job.forbids_overlap() && nodes.was_a_server_gone_at(due.at);
        match (due.trigger, due.after, &self.schedule) {
            _ if gaps.iter().any(|gap| gap.contains(due.at)) => Cause::NoScheduler,
            _ if obstacle.is_some() => Cause::Blocked,
            // dkron sends a retry only to the node of the failed attempt.
            (Trigger::Retry, Some(failed), _) if nodes.was_without(&failed.node_name, due.at + due.backoff()) => {
                Cause::NodeGone
            }
            // A child or a retry waits in the leader's memory, so it is lost if leadership changes before it starts.
            (Trigger::Parent | Trigger::Retry, ..) if Some(due.at) <= self.scheduler_start() => Cause::NoScheduler,
            (Trigger::Retry, ..) => Cause::Unknown,
            _ if history.is_some_and(|history| self.was_refused(due, history)) => Cause::NodeGone,
            (.., Schedule::Every(period)) if has_restarted_period(*period) => Cause::PeriodRestarted,
            _ => {
                let of_nodes = self.attempted_at(due).and_then(|time| nodes.explain(self.job, time));
                of_nodes.or_else(|| has_skipped().then_some(Cause::NodeGone)).unwrap_or(Cause::Unknown)
            }
        }
    }

    /// Whether dkron has recorded that a node broke off the dispatch before it confirmed the start. An agent does that
    /// while it is leaving, and also if its dkron is of another major version.
    fn was_refused(&self, due: &Due<'_>, history: &History) -> bool {
        let following = self.schedule.next_after(due.at).unwrap_or(Timestamp::MAX);
        let earliest = due.earliest_dispatch().min(self.attempted_at(due).unwrap_or(due.at));
        history.own.iter().any(|run| !run.has_started() && (earliest..following).contains(&run.dispatched_at()))
    }

    /// When dkron may have tried to send the run to a node. Returns `None` if its field `next` shows that it has not.
    pub(super) fn attempted_at(&self, due: &Due<'_>) -> Option<Timestamp> {
        match (self.job.next.filter(|_| due.trigger == Trigger::Schedule), &self.schedule) {
            (Some(next), Schedule::Cron { .. } | Schedule::Every(_)) if next <= due.at => None,
            // A run by hand begins a new period for the audit, but not for dkron.
            (Some(next), Schedule::Every(period)) => {
                let latest = (due.at + DISPATCH_DELAY.min(*period / 2)).as_second();
                Timestamp::from_second(latest - (latest - next.as_second()).rem_euclid(period.as_secs())).ok()
            }
            _ => Some(due.at),
        }
    }

    /// Whether the run cannot have started. Otherwise its cause only makes that likely.
    pub(super) fn is_certain(&self, due: &Due<'_>, cause: Cause) -> bool {
        let was_not_attempted = cause != Cause::Unknown && self.attempted_at(due).is_none();
        let was_idle = due.trigger == Trigger::Schedule && self.audit.gaps.iter().any(|gap| gap.rules_out(due.at));
        was_idle || self.had_no_node(due, cause) || was_not_attempted
    }

    /// The gap in which a run was due by its schedule, if that was after the previous scheduler's last heartbeat expired.
    pub(super) fn idle_gap(&self, due: &Due<'_>) -> Option<&Gap> {
        self.audit.gaps.iter().find(|gap| due.trigger == Trigger::Schedule && gap.was_idle_at(due.at))
    }

    fn had_no_node(&self, due: &Due<'_>, cause: Cause) -> bool {
        due.trigger == Trigger::Schedule && cause == Cause::NoNode && self.audit.nodes.had_no_node(self.job, due.at)
    }

    /// Looks at the runs that were dispatched before `due`, if the job forbids overlapping runs.
    pub(super) fn find_obstacle(&self, due: &Due<'_>, history: &History) -> Option<Obstacle> {
        if !self.job.forbids_overlap() || due.trigger == Trigger::Retry {
            return None;
        }
        // A run that is in `/v1/busy` counts even if its execution has been erased.
        let unfinished = || self.audit.dispatched.iter().filter(|run| run.ended_at().is_none());
        let own = || history.own.iter().chain(unfinished().filter(|run| *run.job_name == *self.job.name));
        let earlier = || own().filter(|run| run.has_started() && run.dispatched_at() < due.at);
        let group = earlier().map(|execution| execution.group).max()?;
        let previous = || earlier().filter(|execution| execution.group == group);
        let is_dispatched = |execution: &Execution| self.audit.dispatched.iter().any(|other| other.is_same(execution));
        let was_in_progress = |execution: &Execution| match execution.ended_at() {
            Some(end) => !execution.was_closed() && due.at <= end + RESULT_DELAY,
            None if self.audit.unfinished.blocked.contains(&execution.job_name) => false,
            None => is_dispatched(execution) || self.audit.unfinished.running.contains(&execution.job_name),
        };
        let descendants = unfinished().filter(|run| self.audit.jobs.descends_from(&run.job_name, &self.job.name));
        let descendants = history
            .descendants
            .iter()
            .chain(descendants)
            .filter(|run| run.group > group && run.dispatched_at() <= due.at);
        if earlier().chain(descendants).any(was_in_progress) {
            return Some(Obstacle::RunInProgress);
        }
        if self.audit.unfinished.blocked.contains(&*self.job.name) {
            Some(Obstacle::LostResult)
        } else if previous().any(|run| run.ended_at().is_none()) {
            Some(Obstacle::Unexamined)
        } else {
            let last_open = self.audit.unfinished.last_seen.get(&*self.job.name);
            let was_open = last_open.is_some_and(|seen| due.at <= *seen + CLOSING_DELAY);
            previous().any(|run| (run.was_closed() && was_open) || is_dispatched(run)).then_some(Obstacle::LostResult)
        }
    }
}
