//! Finds out which of a job's due times have led to a start.
//!
//! Neither an execution nor a log line says for which due time it is, so they are matched by time, in two steps:
//!
//! 1. [`JobAudit::unmatched_lines`] removes the log lines that an execution accounts for. A run usually has a line
//!    `Sent` on the leader, and a line `Received` on its node.
//! 2. [`JobAudit::match_starts`] credits each run with an execution to the latest due time before it that has no start
//!    yet, and each remaining `Received` to the latest due time before it.
//!
//! For example, if a job was due at 12:00 and 12:01, and has one execution from 12:01, then 12:00 has no start.

use std::collections::BTreeSet;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::JobAudit;
use super::due::{Due, Start};
use crate::common::protocol::run_log::LineKind;
use crate::dkron::types::Execution;
use crate::job_runs::history::History;
use crate::job_runs::logs::Line;
use crate::job_runs::report::{DISPATCH_DELAY, Trigger};

/// How long a child's due time stays undecided while a later run of its parent may have been credited with its run.
pub(super) const MAX_AMBIGUITY: SignedDuration = SignedDuration::from_mins(5);

impl<'a> JobAudit<'a> {
    /// Returns the lines about the job, without those that belong to an execution. A run that a node has received keeps
    /// only that line.
    pub(super) fn unmatched_lines(&self, history: Option<&History>) -> Vec<&'a Line> {
        // Another job's undecided run can keep hours of lines.
        let horizon = self.checked_until() - self.audit.dispatch_limit;
        let all = self.audit.logs.about(&self.job.name);
        let mut lines: Vec<_> = all[all.partition_point(|line| line.at < horizon)..].iter().collect();
        self.remove_lines_of_executions(&mut lines, history);
        self.remove_sent_lines_that_arrived(&mut lines);
        lines
    }

    /// Removes one `Sent` and one `Received` for each execution, the latest execution first.
    fn remove_lines_of_executions(&self, lines: &mut Vec<&Line>, history: Option<&History>) {
        let stored = history.map_or(&[][..], |history| &history.own);
        let unstored = self.dispatched(&self.job.name).filter(|run| !stored.iter().any(|other| other.is_same(run)));
        let mut executions: Vec<_> = stored.iter().chain(unstored).filter(|run| run.has_started()).collect();
        executions.sort_by_key(|run| run.started_at);
        for run in executions.into_iter().rev() {
            let started_at = run.started_at + history.map(|history| history.clock_lag(run)).unwrap_or_default();
            // A retry has the dispatch time of the first attempt, so only its start shows when it was sent.
            let from = if run.attempt > 1 { started_at - DISPATCH_DELAY } else { run.dispatched_at() };
            let during = from..=from.max(started_at) + DISPATCH_DELAY;
            for kind in [LineKind::Sent, LineKind::Received] {
                let is_on_its_node = |line: &Line| kind == LineKind::Sent || *line.node == *run.node_name;
                let is_its_line = |line: &&Line| line.kind == kind && during.contains(&line.at) && is_on_its_node(line);
                if let Some(index) = lines.iter().position(is_its_line) {
                    lines.remove(index);
                }
            }
        }
    }

    /// Removes the latest `Sent` before each `Received`, if it is within the dispatch limit.
    fn remove_sent_lines_that_arrived(&self, lines: &mut Vec<&Line>) {
        for received in lines.clone().into_iter().filter(|line| line.kind == LineKind::Received) {
            // Two nodes' times can be out of order by the latency of a request.
            let earlier = &lines[..lines.partition_point(|line| line.at <= received.at + DISPATCH_DELAY / 4)];
            let mut recent = earlier.iter().rev().take_while(|line| received.at <= line.at + self.audit.dispatch_limit);
            if let Some(distance) = recent.position(|line| line.kind == LineKind::Sent) {
                lines.remove(earlier.len() - 1 - distance);
            }
        }
    }

    /// Sets [`Due::start`] from the executions, and then from `lines`, which are the unmatched ones.
    pub(super) fn match_starts(&self, due_times: &mut [Due<'_>], history: Option<&History>, lines: &[&Line]) {
        let next_due = self.due_after_round(due_times, history);
        let is_in_round = |start: &Timestamp| next_due.is_none_or(|due| *start < due);
        match history {
            Some(history) => self.match_executions(due_times, history, is_in_round),
            None if self.has_latest_result(due_times) => due_times[0].start = Start::Recorded,
            None => {}
        }
        // A child can start after its parent's next run has ended. A node receives each run once, so its second line is
        // then for the earlier due time.
        let mut received = BTreeSet::new();
        for line in lines.iter().filter(|line| line.kind == LineKind::Received && is_in_round(&line.at)) {
            let mut earlier = due_times.iter_mut().filter(|due| due.earliest_dispatch() <= line.at);
            let latest = earlier.rfind(|due| due.trigger != Trigger::Parent || received.insert((&line.node, due.at)));
            if let Some(due) = latest.filter(|due| due.start == Start::None) {
                due.start = Start::Received(line.at);
            }
        }
    }

    /// Credits the job's executions, and the results whose executions were erased, to the due times.
    fn match_executions(&self, due_times: &mut [Due<'_>], history: &History, is_in_round: impl Fn(&Timestamp) -> bool) {
        // A run is in `/v1/busy` before its execution is stored.
        let executions = || history.own.iter().chain(self.dispatched(&self.job.name));
        let is_retried =
            |failed: &Execution| executions().any(|other| other.is_same_run(failed) && other.attempt > failed.attempt);
        for due in due_times.iter_mut().filter(|due| due.trigger == Trigger::Retry && due.after.is_some_and(is_retried))
        {
            due.start = Start::Recorded;
        }

        // Each start counts for the latest due time before it that has no run yet. It can be very late: a dkron that
        // was frozen starts each overdue job once.
        let starts = executions().filter(|run| run.has_started()).map(Execution::dispatched_at);
        let starts: BTreeSet<_> = starts.chain(history.erased_results(self.job)).collect();
        let mut possibly_miscredited = 0;
        for start in starts.into_iter().filter(is_in_round) {
            let is_candidate = |due: &&mut Due<'_>| {
                due.start == Start::None && due.trigger != Trigger::Retry && due.earliest_dispatch() <= start
            };
            if let Some(due) = due_times.iter_mut().rfind(is_candidate) {
                due.start = Start::Recorded;
                possibly_miscredited += usize::from(self.is_in_progress(due));
            }
        }
        // Children start one after the other. If several runs of the parent are working through theirs, a start may
        // have been credited to a later one that has yet to reach this child.
        let owns_a_start = |due: &&mut Due<'_>| {
            (due.start, due.trigger) == (Start::None, Trigger::Parent)
                && self.audit.now.duration_since(due.at) > MAX_AMBIGUITY
                && !self.is_in_progress(due)
        };
        due_times
            .iter_mut()
            .filter(owns_a_start)
            .take(possibly_miscredited)
            .for_each(|due| due.start = Start::Recorded);
    }

    /// The first due time that a later round examines. A start after it belongs to that round.
    fn due_after_round(&self, due_times: &[Due<'_>], history: Option<&History>) -> Option<Timestamp> {
        let until = self.audit.until;
        let mut of_parent = history.iter().flat_map(|history| &history.parent);
        let has_later_success = of_parent.any(|run| run.success && run.ended_at() > Some(until));
        let last_scheduled = due_times.iter().rfind(|due| due.trigger == Trigger::Schedule);
        last_scheduled.and_then(|due| self.schedule.next_after(due.at)).or(has_later_success.then_some(until))
    }

    /// Whether there is only one due time, and the job list or `/v1/busy` shows its run.
    pub(super) fn has_latest_result(&self, due_times: &[Due<'_>]) -> bool {
        let [due] = due_times else { return false };
        self.job.last_success >= Some(due.at)
            || self.dispatched(&self.job.name).any(|execution| execution.dispatched_at() >= due.at)
    }
}
