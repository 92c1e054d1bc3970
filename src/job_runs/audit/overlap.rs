//! Finds the other runs that a run has to wait for: the previous one of a `forbid` job, and the siblings of a child.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::due::Due;
use super::evidence::Obstacle;
use super::starts::MAX_AMBIGUITY;
use super::{Audit, JobAudit};
use crate::dkron::types::{Execution, Job};
use crate::job_runs::history::History;
use crate::job_runs::report::Trigger;

/// dkron counts a run as unfinished for about this long after its end, until it has stored the result.
const STORE_DELAY: SignedDuration = SignedDuration::from_millis(500);

/// An execution is closed at most this long after it was last reported as unfinished.
const CLOSING_DELAY: SignedDuration = SignedDuration::from_secs(15);

impl JobAudit<'_> {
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
            Some(end) => !execution.was_closed() && due.at <= end + STORE_DELAY,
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

    /// Whether a child may still be waiting for its turn, or may have started and been credited to a later due time.
    pub(super) fn is_waiting_for_relatives(&self, due: &Due<'_>) -> bool {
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

    /// When the run's turn came. For a child that is after the last of its siblings.
    pub(super) fn turn_of(&self, due: &Due<'_>) -> Timestamp {
        // The siblings' results only belong to this run of the parent if it is the latest.
        if due.trigger != Trigger::Parent || !self.follows_latest_success(due) {
            return due.at + due.backoff();
        }
        let results = self.audit.jobs.children(&self.job.parent_job).filter_map(Job::last_result);
        // A client can set a job's results to any time.
        results.filter(|end| *end <= self.audit.now + MAX_AMBIGUITY).fold(due.at, Timestamp::max)
    }
}
