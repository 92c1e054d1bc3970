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
use crate::job_runs::report::{Cause, Trigger};
use crate::job_runs::trace::Tracer;

/// dkron sends a run to all of its nodes at once, and waits at least twice this long before a retry.
const SAME_DISPATCH: SignedDuration = SignedDuration::from_millis(250);

/// A job that has had fewer nodes than it asks for since this long ago is meant to run on those.
const SHORTAGE_PERIOD: SignedDuration = SignedDuration::from_mins(15);

pub(super) enum Reach {
    AllNodes,
    StillSending,
    SomeNodes(Cause),
}

impl JobAudit<'_> {
    /// Examines a run that has started. `lines` are those about the job that belong to no execution.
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

    /// Whether the job's tags ask for more nodes than were alive at `time`, and it has recently had enough.
    fn has_lost_a_node(&self, time: Timestamp) -> bool {
        let count_since = |from| {
            self.audit.nodes.stays_between(self.job, from, time).map(|stay| &stay.node).collect::<BTreeSet<_>>().len()
        };
        let wanted = self.job.max_nodes();
        wanted < usize::MAX && count_since(time) < wanted && wanted <= count_since(time - SHORTAGE_PERIOD)
    }
}
