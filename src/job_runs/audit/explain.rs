//! Chooses what the report tells the user about a run that has no execution. Nothing here can start a job.
//!
//! - The *cause* is the fault that hit the run, such as a missing scheduler. Every reported run has one, which may be
//!   `Unknown`.
//! - The *doubt* is the reason why the audit cannot tell whether the run started. Only a run for which `rule` gives the
//!   verdict `Unknown` needs one.
//!
//! For example, the leader's container is killed just after a due time, and its log is lost. The cause is
//! `NoScheduler`, and the doubt is `LogMissing`.

use k8s_openapi::jiff::SignedDuration;

use super::evidence::{Evidence, Obstacle, StartSign};
use super::rule::{find_proof, was_paused};
use crate::common::protocol::run_log::LineKind;
use crate::job_runs::logs::Dispatch;
use crate::job_runs::report::{Cause, Doubt};

/// A job that was first seen at most this long after a due time was changed at about that time.
const EDIT_DISTANCE: SignedDuration = SignedDuration::from_secs(60);

/// What to say about a run that is neither known to have started nor proven to be missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Explanation {
    /// The run has started and left no execution, or the job was not due after all. Nothing is reported.
    Harmless,
    /// A save has restarted the period of an `@every` job.
    Postponed,
    /// The run is reported as unknown, for this reason.
    Doubt(Doubt),
}

/// Decides whether to report a run with the verdict `Unknown`, and with which doubt.
pub(super) fn explain(evidence: &Evidence) -> Explanation {
    let cause = find_cause(evidence);
    if has_started_without_a_trace(evidence, cause) {
        return Explanation::Harmless;
    }
    if let Some(explanation) = explain_by_job_change(evidence, cause) {
        return explanation;
    }
    Explanation::Doubt(find_doubt(evidence, cause))
}

/// Returns the fault that best explains why the run has no execution. Several can apply, and the first one wins.
pub(super) fn find_cause(evidence: &Evidence) -> Cause {
    let Evidence { trace, scheduler, obstacle, .. } = evidence;
    if was_paused(evidence) {
        // A paused job would not have run without a fault either.
        Cause::Paused
    } else if trace.unsent == Some(LineKind::NoNode) {
        // dkron has logged this reason itself, so it comes before any that is inferred.
        Cause::NoNode
    } else if trace.dispatch == Some(Dispatch::Delivered) {
        // The run was sent without a failure, so none of the faults below has stopped it.
        Cause::Unknown
    } else if scheduler.was_parent_retried {
        // dkron would not have started this child even with a working scheduler.
        Cause::ParentRetried
    } else if scheduler.is_in_gap || trace.was_dropped() {
        // A run that had a node is only dropped if the leader could not write to Raft.
        Cause::NoScheduler
    } else if obstacle.is_some() {
        Cause::Blocked
    } else if trace.has_failed() || scheduler.lost_retry_node {
        Cause::NodeGone
    } else if scheduler.has_later_timer {
        Cause::PeriodRestarted
    } else if scheduler.was_replaced {
        // The leader has changed at some time after the due time, which says less than the faults above.
        Cause::NoScheduler
    } else if scheduler.left_overlap_unchecked {
        // This sign and the next come last, because their log lines may be about another job or run.
        if scheduler.lost_a_server { Cause::NodeGone } else { Cause::OverlapUnchecked }
    } else if scheduler.failed_after_parent {
        Cause::FollowUpFailed
    } else {
        Cause::Unknown
    }
}

/// Whether the run has most likely started, and only its records are gone: nothing was in its way, there is a sign of
/// it, and no complete log contradicts that sign.
fn has_started_without_a_trace(evidence: &Evidence, cause: Cause) -> bool {
    let Evidence { trace, executions, coverage, .. } = evidence;
    // dkron erases the oldest executions first. While one from before the due time exists, this run's would too.
    let may_have_lost_execution = !executions.reach_back;
    let was_delivered = trace.dispatch == Some(Dispatch::Delivered) && may_have_lost_execution;
    let has_sign_of_start = was_delivered || executions.has_erased_result;

    // The change of leader is not to blame if the job's result was stored before the next scheduler started.
    let ran_under_old_leader =
        cause == Cause::NoScheduler && executions.is_result_before_gap && !evidence.was_attempted();
    let was_unhindered = cause == Cause::Unknown || ran_under_old_leader;

    // If every node that can have received the run has a complete log, a start would be in one of them.
    let are_node_logs_complete = coverage.receivers;
    was_unhindered && has_sign_of_start && !are_node_logs_complete
}

/// Explains the run by a change that someone has made to the job, if there is a sign of one.
fn explain_by_job_change(evidence: &Evidence, cause: Cause) -> Option<Explanation> {
    let Evidence { job, scheduler, times, .. } = evidence;
    // A scheduler was running, so the job was probably only created or enabled after the due time.
    if job.first_seen_after.is_some() && !scheduler.is_in_gap {
        return Some(Explanation::Harmless);
    }
    // A change is not the explanation if there was a fault, or if dkron has tried to start the run.
    if cause != Cause::Unknown || evidence.was_attempted() || job.may_lack_timer {
        return None;
    }
    // Saving an `@every` job restarts its timer. dkron then logs no attempt, and does not move `next`.
    let is_next_unmoved = job.next.is_some_and(|next| next <= times.due);
    if job.is_periodic && (evidence.was_passed_over() || is_next_unmoved) {
        return Some(Explanation::Postponed);
    }
    // dkron's own `next` has skipped this due time.
    if job.disagreement == Some(Doubt::DkronDisagrees) {
        return Some(Explanation::Harmless);
    }
    None
}

/// Returns why the run's fate is unknown. Several doubts can apply, and the first one wins. Lost records come first,
/// because they make the other evidence unreliable, and the doubts that only say what is lacking come last.
fn find_doubt(evidence: &Evidence, cause: Cause) -> Doubt {
    let Evidence { start, job, scheduler, executions, times, .. } = evidence;
    // The records of that time are lost.
    if job.is_restored {
        return Doubt::Restored;
    }
    if job.is_held {
        return Doubt::Held;
    }
    // A proof can do without the executions, but only they show whether a `forbid` job was rightly skipped.
    if executions.were_lost && (job.forbids_overlap || find_proof(evidence).is_none()) {
        return Doubt::DisksLost;
    }

    // The run may have started, or may still start.
    if *start == StartSign::Possible {
        return Doubt::ResultLost;
    }
    if !executions.are_known {
        return if executions.has_read_failed { Doubt::ReadFailed } else { Doubt::HistoryNotRead };
    }
    if scheduler.is_busy_with_parent {
        return Doubt::ParentStuck;
    }

    // The run may not have been due.
    if evidence.obstacle == Some(Obstacle::Unexamined) {
        return Doubt::MayHaveOverlapped;
    }
    if job.may_follow_old_result {
        return Doubt::LateResult;
    }
    if job.may_follow_stale_attempt {
        return Doubt::MayBeStale;
    }
    if let Some(delay) = job.first_seen_after {
        return if delay <= EDIT_DISTANCE { Doubt::JobWasNew } else { Doubt::JobNotSeen };
    }
    if let Some(doubt) = job.disagreement {
        return doubt;
    }

    // The run was due, but the audit lacks either a fault or a proof.
    if cause == Cause::Unknown {
        // dkron's `next` moves on with every attempt, so an older one means that it has ignored the job before.
        let may_be_edited = job.next.is_none_or(|next| next >= times.due) && !job.may_lack_timer;
        return if evidence.was_passed_over() && may_be_edited { Doubt::NotAttempted } else { Doubt::NoCause };
    }
    if executions.may_be_erased { Doubt::HistoryErased } else { Doubt::LogMissing }
}
