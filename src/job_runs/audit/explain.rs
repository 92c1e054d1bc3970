//! Chooses the cause and the doubt that the user reads. Nothing here can start a job.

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
    Doubt(Doubt),
}

pub(super) fn find_cause(evidence @ Evidence { trace, scheduler, obstacle, .. }: &Evidence) -> Cause {
    match (trace.unsent, trace.dispatch) {
        _ if was_paused(evidence) => Cause::Paused,
        (Some(LineKind::NoNode), _) => Cause::NoNode,
        (_, Some(Dispatch::Delivered)) => Cause::Unknown,
        _ if scheduler.was_parent_retried => Cause::ParentRetried,
        _ if scheduler.is_in_gap || trace.was_dropped() => Cause::NoScheduler,
        _ if obstacle.is_some() => Cause::Blocked,
        _ if trace.has_failed() || scheduler.lost_retry_node => Cause::NodeGone,
        _ if scheduler.has_later_timer => Cause::PeriodRestarted,
        _ if scheduler.was_replaced => Cause::NoScheduler,
        _ if scheduler.left_overlap_unchecked && scheduler.lost_a_server => Cause::NodeGone,
        _ if scheduler.left_overlap_unchecked => Cause::OverlapUnchecked,
        _ if scheduler.failed_after_parent => Cause::FollowUpFailed,
        _ => Cause::Unknown,
    }
}

pub(super) fn explain(evidence: &Evidence) -> Explanation {
    let cause = find_cause(evidence);
    if has_started_without_a_trace(evidence, cause) {
        return Explanation::Harmless;
    }
    find_edit(evidence, cause).unwrap_or_else(|| Explanation::Doubt(find_doubt(evidence, cause)))
}

/// Whether the scheduler was at work after the due time, and both the execution and the node's log may be gone.
fn has_started_without_a_trace(evidence: &Evidence, cause: Cause) -> bool {
    let Evidence { trace, executions, coverage, .. } = evidence;
    let was_delivered = trace.dispatch == Some(Dispatch::Delivered) && !executions.reach_back;
    let has_outlived_run = cause == Cause::NoScheduler && executions.is_result_before_gap && !evidence.was_attempted();
    let was_unhindered = cause == Cause::Unknown || has_outlived_run;
    was_unhindered && (was_delivered || executions.has_erased_result) && !coverage.receivers
}

/// Finds a change of the job that explains why dkron made no attempt.
fn find_edit(evidence: &Evidence, cause: Cause) -> Option<Explanation> {
    let Evidence { job, scheduler, times, .. } = evidence;
    if job.first_seen_after.is_some() && !scheduler.is_in_gap {
        Some(Explanation::Harmless)
    } else if cause != Cause::Unknown || evidence.was_attempted() || job.may_lack_timer {
        None
    } else if job.is_periodic && (evidence.was_passed_over() || job.next.is_some_and(|next| next <= times.due)) {
        Some(Explanation::Postponed)
    } else {
        (job.disagreement == Some(Doubt::DkronDisagrees)).then_some(Explanation::Harmless)
    }
}

fn find_doubt(evidence: &Evidence, cause: Cause) -> Doubt {
    let Evidence { start, job, scheduler, executions, times, .. } = evidence;
    // dkron's `next` moves on with every attempt, so an older one means that it has ignored the job before.
    let may_be_edited = job.next.is_none_or(|next| next >= times.due) && !job.may_lack_timer;
    match (job.first_seen_after, job.disagreement) {
        _ if job.is_restored => Doubt::Restored,
        _ if job.is_held => Doubt::Held,
        _ if executions.were_lost && (job.forbids_overlap || find_proof(evidence).is_none()) => Doubt::DisksLost,
        _ if *start == StartSign::Possible => Doubt::ResultLost,
        _ if !executions.are_known && executions.has_read_failed => Doubt::ReadFailed,
        _ if !executions.are_known => Doubt::HistoryNotRead,
        _ if scheduler.is_busy_with_parent => Doubt::ParentStuck,
        _ if evidence.obstacle == Some(Obstacle::Unexamined) => Doubt::MayHaveOverlapped,
        _ if job.may_follow_old_result => Doubt::LateResult,
        _ if job.may_follow_stale_attempt => Doubt::MayBeStale,
        (Some(delay), _) if delay <= EDIT_DISTANCE => Doubt::JobWasNew,
        (Some(_), _) => Doubt::JobNotSeen,
        (_, Some(doubt)) => doubt,
        _ if cause == Cause::Unknown && evidence.was_passed_over() && may_be_edited => Doubt::NotAttempted,
        _ if cause == Cause::Unknown => Doubt::NoCause,
        _ if executions.may_be_erased => Doubt::HistoryErased,
        _ => Doubt::LogMissing,
    }
}
