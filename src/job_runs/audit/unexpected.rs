//! Reports the runs that dkron has given up on although the audit knows of no due time for them. For example, the job
//! was rescheduled just afterwards, or the execution of its parent has been erased.
//!
//! These runs are never caught up, because nothing shows that they are still wanted.

use k8s_openapi::jiff::Timestamp;

use super::JobAudit;
use super::due::Due;
use crate::common::protocol::run_log::LineKind;
use crate::job_runs::history::History;
use crate::job_runs::logs::Line;
use crate::job_runs::report::{Cause, DISPATCH_DELAY, Miss, Trigger};

impl JobAudit<'_> {
    /// Adds a miss for each log line by which dkron gave up a run, and which no due time explains. Examines the lines
    /// from the job's mark up to `until`, where its next mark will be.
    pub(super) fn add_unexpected(
        &self,
        misses: &mut Vec<Miss>,
        due_times: &[Due<'_>],
        history: Option<&History>,
        until: Timestamp,
    ) {
        // If the clock of the parent's node is fast, a line comes a round before its due time.
        let mut upcoming = self.after_parent(history);
        upcoming.retain(|due| due.at > self.audit.until);
        let trigger = if self.job.parent_job.is_empty() { Trigger::Schedule } else { Trigger::Parent };
        let lines = self.audit.logs.about(&self.job.name);
        for line in lines.iter().filter(|line| self.checked_until() < line.at && line.at <= until) {
            let follows_a_due_time = due_times.iter().chain(&upcoming).any(|due| due.earliest_dispatch() <= line.at);
            if follows_a_due_time {
                continue;
            }
            // `NotCommitted` is no loss. A former leader that was frozen logs it for the runs that its successor has
            // started.
            let cause = match line.kind {
                LineKind::NoNode => Cause::NoNode,
                // A failure from before `tried_until` may be that of a catch-up, whose miss is already listed.
                LineKind::Unreachable if self.tried_until < Some(line.at) && self.has_reached_no_node(line, lines) => {
                    Cause::NodeGone
                }
                _ => continue,
            };
            self.add(misses, Miss::new(&self.job.name, line.at, cause).with_trigger(trigger));
        }
    }

    /// Whether every dispatch around `failure` has failed to connect. If the run has reached one of several nodes, it
    /// has a start, and `partial` reports it.
    fn has_reached_no_node(&self, failure: &Line, lines: &[Line]) -> bool {
        let dispatch = failure.at - self.audit.dispatch_limit..failure.at + DISPATCH_DELAY;
        let count = |kind| lines.iter().filter(|line| line.kind == kind && dispatch.contains(&line.at)).count();
        let (unreachable, sent) = (count(LineKind::Unreachable), count(LineKind::Sent));
        sent > 0 && sent <= unreachable && count(LineKind::Received) == 0
    }
}
