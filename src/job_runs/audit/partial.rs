//! Finds the runs that have started on only some of their nodes. dkron records nothing about the others.
//!
//! Such a run is never caught up, because dkron can only start a job on all of its nodes.

use std::collections::BTreeSet;
use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::due::Due;
use super::{Audit, JobAudit};
use crate::common::protocol::run_log::LineKind;
use crate::job_runs::history::History;
use crate::job_runs::logs::{Dispatch, Line};
use crate::job_runs::report::{Cause, Stay, Trigger};
use crate::job_runs::trace::Tracer;

/// dkron sends a run to all of its nodes at once, and waits at least twice this long before a retry.
const SAME_DISPATCH: SignedDuration = SignedDuration::from_millis(250);

/// A job that has had fewer nodes for this long is meant to run on those.
const SHORTAGE_PERIOD: SignedDuration = SignedDuration::from_mins(15);

/// On how many of its nodes a run has started.
pub(super) enum Reach {
    AllNodes,
    StillSending,
    /// At least one node was left out, for this reason.
    SomeNodes(Cause),
}

impl JobAudit<'_> {
    /// Examines a run that has started. `lines` are those about the job that belong to no execution. The leader logs
    /// one `Sent` for each node, so one that is left in `lines` stands for a node that may not have started the run.
    pub(super) fn find_reach(
        &self,
        due: &Due<'_>,
        span: Range<Timestamp>,
        lines: &[&Line],
        history: Option<&History>,
    ) -> Reach {
        if self.job.max_nodes() == 1 || due.trigger == Trigger::Retry {
            return Reach::AllNodes;
        }
        let Audit { logs, dispatch_limit, jobs, .. } = *self.audit;
        let is_sent = |line: &&Line| line.kind == LineKind::Sent && span.contains(&line.at);
        let mut undelivered: Vec<_> = lines.iter().copied().filter(is_sent).collect();
        if let Some(first) = undelivered.first().map(|line| line.at) {
            let is_same_run = |line: &&Line| line.at.duration_since(first).abs() < SAME_DISPATCH;
            undelivered.retain(is_same_run);
            // If no line of this dispatch has led to a start, it belongs to another run, such as one by hand.
            if logs.about(&self.job.name).iter().filter(is_sent).filter(is_same_run).count() == undelivered.len() {
                undelivered.clear();
            }
        }
        let tracer = Tracer { logs, dispatch_limit, scheduler_start: self.scheduler_start(), now: jobs.read_at };
        let trace = tracer.trace(&undelivered, span, history);
        // Without the executions, a line is also left over if its node keeps no log.
        match trace.dispatch {
            Some(Dispatch::InProgress) => Reach::StillSending,
            Some(Dispatch::Failed) if history.is_some() || trace.unreachable_at.is_some() => {
                Reach::SomeNodes(Cause::NodeGone)
            }
            Some(Dispatch::Interrupted) if history.is_some() => Reach::SomeNodes(Cause::NoScheduler),
            _ if self.has_lost_a_node(due.at) => Reach::SomeNodes(Cause::NoNode),
            _ => Reach::AllNodes,
        }
    }

    /// Whether the job's tags name a number of nodes, and a recent failure has left it with fewer. To dkron, that
    /// number is only a maximum, so a node that has left gracefully or has never existed does not count.
    fn has_lost_a_node(&self, time: Timestamp) -> bool {
        let (nodes, wanted) = (self.audit.nodes, self.job.max_nodes());
        let count_at =
            |time| nodes.stays_between(self.job, time, time).map(|stay| &stay.node).collect::<BTreeSet<_>>().len();
        let mut failures = nodes.stays_between(self.job, time - SHORTAGE_PERIOD, time).filter_map(Stay::failed_after);
        wanted < usize::MAX && failures.any(|before| before < time && count_at(time) < count_at(before).min(wanted))
    }
}
