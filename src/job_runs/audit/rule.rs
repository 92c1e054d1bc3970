//! The rule that decides whether a run was missed.

use super::evidence::{Evidence, Obstacle, StartSign};
use super::explain::explain;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Started,
    /// dkron was right not to start the run.
    NotDue,
    /// Only this verdict allows a catch-up.
    Missed,
    Unknown,
}

pub(super) fn judge(evidence: &Evidence) -> Verdict {
    let Evidence { start, job, trace, obstacle, executions, .. } = *evidence;
    let was_rightly_skipped =
        obstacle == Some(Obstacle::RunInProgress) || (trace.was_skipped() && obstacle.is_none() && executions.are_read);
    if start == StartSign::Certain {
        Verdict::Started
    } else if was_rightly_skipped || job.is_too_new {
        Verdict::NotDue
    } else {
        explain(evidence).map_or(Verdict::Missed, |_| Verdict::Unknown)
    }
}
