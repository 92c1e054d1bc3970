//! Decides whether it is too early to report a run, because more evidence may still arrive. Waiting can only
//! delay a verdict. If it ends too soon, a run is unknown that could have been proven.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::evidence::{Evidence, Obstacle, StartSign};
use super::rule::find_proof;
use crate::job_runs::report::Proof;

/// How long later leaders together wait for the result of a run that an earlier one has sent, or for proof that it has
/// ended.
const RESULT_TIMEOUT: SignedDuration = SignedDuration::from_secs(90);

/// How long the sidecar keeps asking a node that does not answer, even if the run is long overdue.
const ANSWER_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

/// A new leader needs this long to look for unfinished executions, however long its predecessors have waited.
const FIRST_SEARCH_TIME: SignedDuration = SignedDuration::from_secs(10);

/// How long a due time stays undecided because the job's executions have not been read.
const READ_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Whether the due time has to stay undecided until a later round.
pub(super) fn is_too_early(evidence: &Evidence) -> bool {
    // The next round would report a line again that lies beyond this one.
    evidence.trace.unsent_at > Some(evidence.times.round_end)
        || evidence.scheduler.may_still_send
        || awaits_executions(evidence)
        || awaits_logs(evidence)
}

/// Whether a missing result may still be stored, or the job's executions may still be read.
fn awaits_executions(Evidence { start, obstacle, executions, times, .. }: &Evidence) -> bool {
    // The time without a scheduler does not count as waiting.
    let waited_since = |time| times.now.duration_since(times.resumed_at.into_iter().fold(time, Timestamp::max));
    let is_new_leader = times.scheduler_start.is_some_and(|start| times.now < start + FIRST_SEARCH_TIME);
    let lacks_result = *start == StartSign::Possible || *obstacle == Some(Obstacle::Unexamined);
    // A result that was lost with the disks never arrives, and the wait would hold back the job's later misses.
    let awaits_result =
        lacks_result && !executions.were_lost && (waited_since(times.due) < RESULT_TIMEOUT || is_new_leader);
    awaits_result || (!executions.are_known && waited_since(times.unread_since) < READ_TIMEOUT)
}

/// Whether a wrapper that has not answered yet may still deliver a log that changes the verdict.
fn awaits_logs(evidence: &Evidence) -> bool {
    let Evidence { coverage, times, scheduler, .. } = evidence;
    let may_answer = times.now < times.due + times.dispatch_limit
        || coverage.silent_since.is_some_and(|since| times.now < since + ANSWER_TIMEOUT);
    let awaits_node = coverage.has_silent_node && may_answer;
    match find_proof(evidence) {
        None => awaits_node || coverage.has_silent_sender,
        // A node's log can still show that the scheduler has outlived its heartbeats.
        Some(Proof::NoScheduler) => awaits_node && !scheduler.was_stop_seen,
        Some(_) => false,
    }
}
