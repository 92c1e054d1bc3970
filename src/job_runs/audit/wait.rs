//! Decides whether it is too early to report a run, because more evidence may still arrive.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::evidence::{Evidence, Obstacle, StartSign, Times};

/// How long a new leader waits for the result of a run that an earlier one has sent, or for proof that it has ended.
const RESULT_TIMEOUT: SignedDuration = SignedDuration::from_secs(90);

/// How long the sidecar keeps asking a node that does not answer, even if the run is long overdue.
const ANSWER_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

/// How long a due time stays undecided because the job's executions have not been read.
const READ_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// How much each other job can delay a run, if all are due at once. With 10,000 jobs, a dispatch takes dkron that long.
const DELAY_PER_JOB: SignedDuration = SignedDuration::from_millis(30);

pub(super) fn is_too_early(evidence: &Evidence) -> bool {
    evidence.scheduler.may_still_send
        || may_be_queued(&evidence.times)
        || awaits_executions(evidence)
        || awaits_logs(evidence)
}

fn may_be_queued(times: &Times) -> bool {
    let delay = DELAY_PER_JOB * i32::try_from(times.job_count).unwrap_or(i32::MAX);
    times.attempt_expected_by.is_some_and(|time| times.listed_at < time + delay)
}

fn awaits_executions(Evidence { start, obstacle, executions, times, .. }: &Evidence) -> bool {
    let waited_since = |time| times.now.duration_since(times.scheduler_start.into_iter().fold(time, Timestamp::max));
    let lacks_result = *start == StartSign::Possible || *obstacle == Some(Obstacle::Unexamined);
    (lacks_result && waited_since(times.due) < RESULT_TIMEOUT)
        || (!executions.are_known && waited_since(times.unread_since) < READ_TIMEOUT)
}

fn awaits_logs(Evidence { coverage, times, trace, scheduler, .. }: &Evidence) -> bool {
    let is_unsent = if scheduler.was_absent { scheduler.was_stop_seen } else { trace.was_dropped() };
    let may_answer = times.now < times.due + times.dispatch_limit
        || coverage.silent_since.is_some_and(|since| times.now < since + ANSWER_TIMEOUT);
    (trace.sent_at.is_some() || !is_unsent) && coverage.has_silent_node && may_answer
}
