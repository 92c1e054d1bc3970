//! Finds the other runs that a run has to wait for. There are two cases:
//!
//! - dkron skips a `forbid` job while its previous run is unfinished. That includes the run's *chain*: the runs of its
//!   children, their children, and so on. [`JobAudit::find_obstacle`] tells whether such a run was in the way.
//! - dkron starts the children of one parent one after the other, so a child can start long after its due time. The
//!   methods from [`JobAudit::is_waiting_for_relatives`] on tell whether its turn has come.

use k8s_openapi::jiff::Timestamp;

use super::due::Due;
use super::evidence::Obstacle;
use super::starts::MAX_AMBIGUITY;
use super::{Audit, JobAudit};
use crate::dkron::types::{Execution, Job};
use crate::job_runs::history::History;
use crate::job_runs::report::Trigger;

impl JobAudit<'_> {
    /// Returns what was in the way of a `forbid` job at `due`, if anything was. `was_skipped` is whether dkron has
    /// logged a skip.
    pub(super) fn find_obstacle(&self, due: &Due<'_>, history: &History, was_skipped: bool) -> Option<Obstacle> {
        if !self.job.forbids_overlap() {
            return None;
        }
        // No execution shows a run of a lost cluster, or that a run which dkron has given up is alive.
        let was_waiting = self.audit.unfinished.was_waiting_at(&self.job.name, due.at);
        let earlier_run =
            if due.trigger == Trigger::Retry { None } else { self.find_earlier_run(due, history, was_skipped) };
        earlier_run.or(was_waiting.then_some(Obstacle::LostResult))
    }

    /// Examines the job's runs from before `due`, and the chain of the latest one. A run in progress comes first,
    /// because it makes the skip correct whatever else is wrong.
    fn find_earlier_run(&self, due: &Due<'_>, history: &History, was_skipped: bool) -> Option<Obstacle> {
        let Audit { jobs, gaps, unfinished, .. } = *self.audit;
        let dispatched = self.audit.dispatched.unwrap_or_default();
        // A run that is in `/v1/busy` counts even if its execution has been erased.
        let own = || history.own.iter().chain(self.dispatched(&self.job.name));
        let earlier = || own().filter(|run| run.has_started() && run.dispatched_at() < due.at);
        let previous_start = earlier().map(Execution::dispatched_at).max()?;
        let previous = || earlier().filter(|run| run.dispatched_at() == previous_start);

        // dkron keeps a run in `/v1/busy` until its retries, its notification and its children have ended.
        let is_at_work = |run: &Execution| {
            let is_running = run.ended_at().is_none() && unfinished.running.contains(&run.job_name);
            !unfinished.blocked.contains(&run.job_name)
                && (is_running || dispatched.iter().any(|other| other.is_same(run)))
        };
        let ended_after_due = |run: &Execution| {
            // A stopped run can last until its recorded end.
            let latest_end = run.ended_at().and(run.finished_at);
            !run.was_closed() && latest_end.is_some_and(|end| due.at.duration_since(end) <= history.clock_lag(run))
        };
        // A child can start after the due time and still belong to the previous run, unless the leader has changed.
        let next_start = own().map(Execution::dispatched_at).filter(|start| *start >= due.at).min();
        let next_gap = gaps.iter().find(|gap| previous_start < gap.end).map(|gap| gap.stopped_by.max(due.at));
        let chain_end = next_start.into_iter().chain(next_gap).min().unwrap_or(Timestamp::MAX);
        let descendants = || {
            let unstored = dispatched.iter().filter(|run| jobs.descends_from(&run.job_name, &self.job.name));
            let all = history.descendants.iter().chain(unstored);
            all.filter(|run| run.has_started() && (previous_start..=chain_end).contains(&run.dispatched_at()))
        };
        // A second run of a child was started by hand.
        let is_in_chain = |run: &&Execution| {
            run.dispatched_at() <= due.at
                || (previous().all(|run| run.success)
                    && !descendants().any(|other| other.job_name == run.job_name && other.group < run.group))
        };

        let is_lost = |run: &Execution| {
            run.was_closed()
                || (run.ended_at().is_none()
                    && unfinished.lost.get(&run.job_name).is_some_and(|lost| lost.contains_key(&run.dispatched_at())))
        };

        if earlier().chain(descendants().filter(is_in_chain)).any(|run| is_at_work(run) || ended_after_due(run)) {
            Some(Obstacle::RunInProgress)
        } else if unfinished.blocked.contains(&*self.job.name) {
            Some(Obstacle::LostResult)
        } else if previous().any(|run| run.ended_at().is_none() && !is_lost(run)) {
            Some(Obstacle::Unexamined)
        } else {
            (was_skipped && previous().any(is_lost)).then_some(Obstacle::LostResult)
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
        let mut relatives = dispatched.into_iter().flatten().chain(dispatched_before);
        let is_relative =
            |run: &Execution| jobs.descends_from(&run.job_name, parent) && !nodes.has_failed(&run.node_name);
        // The parent's own execution is not listed if the server that dispatched it has restarted.
        is_ambiguous || ((self.is_in_progress(due) || self.follows_latest_success(due)) && relatives.any(is_relative))
    }

    /// Whether the parent has had no further success since the one that made this child due.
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
        let earliest = due.at.max(due.earliest_dispatch());
        // The siblings' results only belong to this run of the parent if it is the latest.
        if due.trigger != Trigger::Parent || !self.follows_latest_success(due) {
            return earliest + due.backoff();
        }
        let results = self.audit.jobs.children(&self.job.parent_job).filter_map(Job::last_result);
        // A client can set a job's results to any time.
        results.filter(|end| *end <= self.audit.now + MAX_AMBIGUITY).fold(earliest, Timestamp::max)
    }
}
