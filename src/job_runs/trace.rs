//! Sums up the log lines about one run, for both the audit and the catch-up. Does no I/O.
//!
//! A *dispatch* is a server's attempt to send the run to one node, and begins with a line `Sent`. A [`Tracer`] turns
//! the lines into a [`Trace`], which says whether the run was sent, whether it has arrived, and why not.
//!
//! dkron's lines name the job but not the run, so the caller chooses the time that belongs to the run.

use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::history::History;
use super::logs::{Dispatch, Line, Logs};
use super::report::{NodeHistory, Stay};
use crate::common::protocol::run_log::LineKind;
use crate::dkron::types::Job;

/// dkron tries this long to connect to a node.
pub const CONNECT_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);

/// What the logs say about one run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trace {
    /// When a node first received the run.
    pub received_at: Option<Timestamp>,
    /// When the latest dispatch began.
    pub sent_at: Option<Timestamp>,
    /// The state of the dispatch that is most likely to start the run.
    pub dispatch: Option<Dispatch>,
    /// See [`History::has_refusal`].
    pub was_refused: bool,
    /// Why dkron sent nothing: `NoNode`, `NotCommitted` or `Skipped`.
    pub unsent: Option<LineKind>,
    pub unsent_at: Option<Timestamp>,
    /// When dkron gave up connecting, if it has done so for every dispatch.
    pub unreachable_at: Option<Timestamp>,
}

impl Trace {
    /// A failure or an arrival alone shows no attempt, because it can belong to another run.
    pub fn shows_attempt(&self) -> bool {
        self.sent_at.is_some() || self.unsent.is_some()
    }

    pub fn was_skipped(&self) -> bool {
        self.unsent == Some(LineKind::Skipped)
    }

    /// Whether dkron wanted to send the run, and could not.
    pub fn was_dropped(&self) -> bool {
        self.unsent.is_some() && !self.was_skipped()
    }

    pub fn has_failed(&self) -> bool {
        self.dispatch == Some(Dispatch::Failed) || self.was_refused
    }
}

/// The facts that are needed to tell whether a dispatch is still in progress.
#[derive(Clone, Copy)]
pub struct Tracer<'a> {
    pub logs: &'a Logs,
    /// See [`super::audit::dispatch_limit`].
    pub dispatch_limit: SignedDuration,
    pub scheduler_start: Option<Timestamp>,
    pub now: Timestamp,
}

impl Tracer<'_> {
    /// Sums up all lines about a job from `time` on.
    pub fn since(&self, job: &str, time: Timestamp, history: &History) -> Trace {
        let lines: Vec<_> = self.logs.about(job).iter().filter(|line| line.at >= time).collect();
        self.trace(&lines, time..Timestamp::MAX, Some(history))
    }

    /// Sums up `lines`, which are about one job and lie within `span`, oldest first.
    pub fn trace(&self, lines: &[&Line], span: Range<Timestamp>, history: Option<&History>) -> Trace {
        let of_kind = |kind| lines.iter().copied().filter(move |line| line.kind == kind);
        let is_refused_since =
            |time| history.is_some_and(|history| history.has_refusal(span.start.max(time)..span.end));
        let dispatch = |sent: &Line| {
            // dkron logs no failure for a run that it has recorded as refused.
            if is_refused_since(sent.at - CONNECT_TIMEOUT) {
                return Dispatch::Failed;
            }
            // A former leader that was frozen logs no failure, so its dispatches get time until the next one is at
            // work.
            let deadline = self.scheduler_start.into_iter().fold(sent.at, Timestamp::max) + self.dispatch_limit;
            self.logs.dispatch(sent, deadline, self.now)
        };
        let is_unsent =
            |line: &&&Line| matches!(line.kind, LineKind::NoNode | LineKind::NotCommitted | LineKind::Skipped);
        let unsent = lines.iter().find(is_unsent);
        // Each dispatch ends with its own `Unreachable`, so all have failed once there are as many of those as of
        // `Sent`.
        let last_failure = |first: &Line| {
            self.logs.after(first, LineKind::Unreachable).nth(of_kind(LineKind::Sent).count() - 1).map(|line| line.at)
        };
        Trace {
            received_at: of_kind(LineKind::Received).next().map(|line| line.at),
            sent_at: of_kind(LineKind::Sent).next_back().map(|line| line.at),
            dispatch: of_kind(LineKind::Sent).map(dispatch).min(),
            was_refused: is_refused_since(span.start),
            unsent: unsent.map(|line| line.kind),
            unsent_at: unsent.map(|line| line.at),
            // After a `Doubtful`, an earlier attempt to connect may have started the run.
            unreachable_at: of_kind(LineKind::Sent)
                .next()
                .filter(|first| self.logs.after(first, LineKind::Doubtful).next().is_none())
                .and_then(last_failure),
        }
    }
}

/// Whether every node that can have received a run of the job during this time would have logged that.
pub fn would_receivers_have_logged(logs: &Logs, nodes: &NodeHistory, job: &Job, during: Range<Timestamp>) -> bool {
    let is_complete = |stay: &Stay| {
        logs.would_show(&stay.node, LineKind::Received, &job.name, during.start.max(stay.first_seen)..during.end)
    };
    nodes.knows(during.start) && nodes.stays_between(job, during.start, during.end).all(is_complete)
}
