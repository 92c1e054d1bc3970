//! Chooses the cause and the doubt that the user reads.

use k8s_openapi::jiff::SignedDuration;

use super::evidence::{Evidence, StartSign};
use crate::common::protocol::run_log::LineKind;
use crate::job_runs::logs::Dispatch;
use crate::job_runs::report::{Cause, Doubt};

/// A job that was first seen at most this long after a due time was changed at about that time.
const EDIT_DISTANCE: SignedDuration = SignedDuration::from_secs(60);

/// Why a due time has no run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Explanation {
    /// The run has started and left no execution, or the job was not due after all. Nothing is reported.
    Harmless,
    /// A save has restarted the period of an `@every` job.
    Postponed,
    Doubt(Doubt),
}

pub(super) fn find_cause(Evidence { trace, scheduler, obstacle, .. }: &Evidence) -> Cause {
    match (trace.unsent, trace.dispatch) {
        (Some(LineKind::NoNode), _) => Cause::NoNode,
        (_, Some(Dispatch::Delivered)) => Cause::Unknown,
        _ if scheduler.is_in_gap || trace.was_dropped() => Cause::NoScheduler,
        _ if obstacle.is_some() => Cause::Blocked,
        _ if trace.has_failed() || scheduler.lost_retry_node => Cause::NodeGone,
        _ if scheduler.has_later_timer => Cause::PeriodRestarted,
        _ if scheduler.was_replaced => Cause::NoScheduler,
        _ if scheduler.left_overlap_unchecked => Cause::NodeGone,
        _ if scheduler.failed_after_parent => Cause::FollowUpFailed,
        _ => Cause::Unknown,
    }
}

pub(super) fn explain(evidence: &Evidence) -> Option<Explanation> {
    let cause = find_cause(evidence);
    if has_started_without_a_trace(evidence, cause) {
        return Some(Explanation::Harmless);
    }
    find_edit(evidence, cause).or_else(|| find_doubt(evidence, cause).map(Explanation::Doubt))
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

fn find_doubt(evidence: &Evidence, cause: Cause) -> Option<Doubt> {
    let Evidence { start, job, scheduler, executions, times, trace, coverage, .. } = evidence;
    let is_unsent = trace.sent_at.is_none() && (trace.was_dropped() || scheduler.was_absent || coverage.senders);
    let is_disproved = *start == StartSign::None && (is_unsent || coverage.receivers);
    let may_be_erased = executions.may_be_erased || (cause == Cause::NoScheduler && executions.may_be_recreated);
    // dkron's `next` moves on with every attempt, so an older one means that it has ignored the job before.
    let may_be_edited = job.next.is_none_or(|next| next >= times.due) && !job.may_lack_timer;
    Some(match (job.first_seen_after, job.disagreement) {
        _ if job.is_restored => Doubt::Restored,
        _ if executions.were_lost && ((job.forbids_overlap && !scheduler.is_in_gap) || !is_disproved) => {
            Doubt::DisksLost
        }
        _ if *start == StartSign::Possible => Doubt::ResultLost,
        _ if !executions.are_known => Doubt::HistoryNotRead,
        _ if scheduler.is_busy_with_parent => Doubt::ParentStuck,
        _ if job.may_follow_stale_attempt => Doubt::MayBeStale,
        (Some(delay), _) if delay <= EDIT_DISTANCE => Doubt::JobWasNew,
        (Some(_), _) => Doubt::JobNotSeen,
        (_, Some(doubt)) => doubt,
        _ if cause == Cause::Unknown && evidence.was_passed_over() && may_be_edited => Doubt::NotAttempted,
        _ if cause == Cause::Unknown => Doubt::NoCause,
        _ if may_be_erased && !is_disproved => Doubt::HistoryErased,
        _ => return None,
    })
}
