//! The rule that decides whether a run was missed, and so whether catch-up may start its job.
//!
//! A run is missed only if it was certainly due, dkron has given it up, and a [`Proof`] shows that it did not start.
//! Everything else is unknown, because a run that is repeated does more harm than one that is reported.
//!
//! For example, the leader's container is killed while it sends three runs. The first has an execution, so it has
//! started. The second was for an agent whose complete log lacks it, so it was missed. The third was for the leader
//! itself. That log is gone, and a command can start before its execution is stored, so the third is unknown.

use super::evidence::{Evidence, Obstacle, PauseSign, StartSign};
use crate::job_runs::logs::Dispatch;
use crate::job_runs::report::Proof;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Started,
    /// dkron was right not to start the run.
    NotDue,
    /// Only this verdict allows a catch-up.
    Missed(Proof),
    Unknown,
}

/// Gives the verdict on one due time.
pub(super) fn judge(evidence: &Evidence) -> Verdict {
    if evidence.start == StartSign::Certain {
        return Verdict::Started;
    }
    // Outside a gap, a job that a restore has left disabled was not due. In a gap, it may still have been enabled.
    let was_disabled = evidence.job.is_held && !evidence.scheduler.is_in_gap;
    if evidence.job.is_too_new || was_disabled || was_rightly_skipped(evidence) {
        return Verdict::NotDue;
    }
    match find_proof(evidence) {
        // A pause is its own proof, so it needs none of the other conditions.
        _ if was_paused(evidence) => Verdict::Missed(Proof::Paused),
        Some(proof) if was_certainly_due(evidence) && was_given_up(evidence) => Verdict::Missed(proof),
        _ => Verdict::Unknown,
    }
}

/// Whether a pause has kept the run from starting. Only a person can have a job started for such a run.
pub(super) fn was_paused(evidence: &Evidence) -> bool {
    let is_explained = match evidence.job.pause {
        PauseSign::Certain => true,
        PauseSign::Possible => !has_met_a_fault(evidence),
        PauseSign::None => false,
    };
    is_explained && evidence.executions.are_known && !evidence.was_attempted()
}

/// dkron's skip of a `forbid` job is right, unless the previous run's result is lost or may be.
fn was_rightly_skipped(Evidence { obstacle, trace, executions, .. }: &Evidence) -> bool {
    match obstacle {
        Some(Obstacle::RunInProgress) => trace.was_skipped() || !trace.shows_attempt(),
        Some(Obstacle::LostResult | Obstacle::Unexamined) => false,
        None => trace.was_skipped() && executions.are_read,
    }
}

/// Returns what shows that the run has not started, if anything does. The proofs follow a run's way from the scheduler
/// to its node. The first four only apply if no server has logged that it sent the run.
pub(super) fn find_proof(
    Evidence { start, job, scheduler, trace, coverage, executions, .. }: &Evidence,
) -> Option<Proof> {
    if *start != StartSign::None || !executions.are_known {
        return None;
    }
    // A failed connection can be that of another run of the job, so the executions have to confirm it.
    let are_executions_intact = !executions.were_lost && !executions.may_be_erased;
    match trace.sent_at {
        None if scheduler.was_absent => Some(Proof::NoScheduler),
        None if trace.unsent.is_some() => Some(Proof::LoggedAsUnsent),
        None if job.is_next_unmoved && !executions.were_lost => Some(Proof::NextUnmoved),
        None if coverage.senders => Some(Proof::NotSent),
        Some(_) if scheduler.could_not_connect && are_executions_intact => Some(Proof::NotConnected),
        _ if coverage.receivers && !coverage.has_silent_sender => Some(Proof::NotReceived),
        _ => None,
    }
}

/// Whether nothing suggests that dkron was right to leave the run out.
fn was_certainly_due(Evidence { job, scheduler, executions, obstacle, .. }: &Evidence) -> bool {
    // Without the executions, nothing shows whether a running scheduler was right to skip a `forbid` job.
    let may_have_overlapped = *obstacle == Some(Obstacle::Unexamined)
        || (job.forbids_overlap && executions.were_lost && !scheduler.is_in_gap);
    job.first_seen_after.is_none()
        && job.disagreement.is_none()
        && !job.is_held
        && !(job.is_restored || job.may_follow_old_result || job.may_follow_stale_attempt || may_have_overlapped)
}

/// Whether dkron is not going to start the run any more.
///
/// A proof only says that the run has not started so far. Without a fault, dkron may just be slow, or the job may have
/// been disabled for a moment. A dispatch that has never failed may be waiting on a stalled node.
fn was_given_up(evidence @ Evidence { scheduler, trace, .. }: &Evidence) -> bool {
    let is_at_work =
        scheduler.may_still_send || scheduler.is_busy_with_parent || trace.dispatch == Some(Dispatch::Delivered);
    has_met_a_fault(evidence) && !is_at_work
}

fn has_met_a_fault(Evidence { scheduler, trace, obstacle, .. }: &Evidence) -> bool {
    trace.was_dropped()
        || trace.has_failed()
        || obstacle.is_some()
        || scheduler.was_replaced
        || scheduler.has_later_timer
        || scheduler.left_overlap_unchecked
        || scheduler.lost_retry_node
        || scheduler.failed_after_parent
        || scheduler.was_parent_retried
}
