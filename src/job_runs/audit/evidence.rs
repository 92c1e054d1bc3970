//! What is known about one due time. These are plain values, and all that `rule`, `wait` and `explain` get to see.
//!
//! The default of each field is what holds if nothing has been observed. A field whose comment says "inferred" is a
//! conclusion, which is only as good as these assumptions. The proofs in `rule` rest on them too.
//!
//! About dkron:
//!
//! - Only the leader schedules, and a new leader knows nothing of the runs that its predecessor was sending.
//! - It commits a job's `next` to Raft before it sends the run of a cron or `@every` job.
//! - The sender logs a run before it connects to the node, and the node logs it before it starts the command.
//! - A command can start before its execution is stored, so a missing execution proves nothing.
//! - It gives up on a node within the time that `dispatch_limit` computes from its settings.
//! - A scheduler that runs without heartbeats leaves an execution, a log line or a moved `next`. `docs/guarantees.md`
//!   describes the case in which it does not.
//!
//! About the clocks:
//!
//! - A scheduler and its sidecar share a clock, so a heartbeat can be compared with the due times of that scheduler.
//! - The times of log lines are converted to the sidecar's clock. The times of results are not, so the nodes' clocks
//!   must agree to within a few seconds.
//! - No clock is set back while a run is being judged.

#![expect(clippy::struct_excessive_bools, reason = "these are independent observations")]

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::job_runs::report::Doubt;
use crate::job_runs::trace::Trace;

/// The facts about one run that was due. `gather` collects them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evidence {
    pub start: StartSign,
    pub job: JobFacts,
    pub scheduler: SchedulerFacts,
    /// What the log lines about the run say.
    pub trace: Trace,
    pub coverage: Coverage,
    pub executions: ExecutionFacts,
    pub obstacle: Option<Obstacle>,
    pub times: Times,
}

/// How sure it is that the run has started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum StartSign {
    #[default]
    None,
    /// A node has received the run, but it starts no command if its connection to the leader has just broken.
    Possible,
    Certain,
}

/// How sure it is that `dkron-ha jobs pause` had disabled the job at the due time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PauseSign {
    #[default]
    None,
    /// The pause began or ended at about the due time.
    Possible,
    Certain,
}

/// What stood in the way of a `forbid` job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    RunInProgress,
    LostResult,
    /// The previous run has no result, and it is not known yet whether it is still active.
    Unexamined,
}

/// What the job's definition, and its changes, say about whether the run was due.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JobFacts {
    pub forbids_overlap: bool,
    pub pause: PauseSign,
    /// The due time is the end of an `@every` period.
    pub is_periodic: bool,
    /// How long after the due time the job was first seen, if it may have been created or enabled in between.
    pub first_seen_after: Option<SignedDuration>,
    /// The job may be newer than the due time, and is due again soon, is a child, or was created too late for good.
    pub is_too_new: bool,
    /// Why dkron may not have considered the job due.
    pub disagreement: Option<Doubt>,
    /// See [`crate::job_runs::report::JobMark::may_lack_timer_at`].
    pub may_lack_timer: bool,
    /// The job's field `next`, if the due time comes from its schedule.
    pub next: Option<Timestamp>,
    /// `next` would have moved past the due time with any attempt, and has not.
    pub is_next_unmoved: bool,
    /// See [`crate::job_runs::report::LateResult::may_be_old`].
    pub may_follow_old_result: bool,
    /// The run is the retry of an attempt that dkron may only have closed because of its age.
    pub may_follow_stale_attempt: bool,
    /// A restore has left the job disabled. Its owner may have deleted it, or a scheduler without heartbeats may have
    /// run it.
    pub is_held: bool,
    /// The cluster's records come from a backup, and would not show this run.
    pub is_restored: bool,
}

/// What happened to the scheduler that was in charge of the run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SchedulerFacts {
    /// The due time lies between the last sighting of one scheduler and the first sighting of the next.
    pub is_in_gap: bool,
    /// No scheduler was running at the due time. Inferred from an expired heartbeat or a seen stop, and from the lack
    /// of any sign of a scheduler until the next one started.
    pub was_absent: bool,
    /// The previous scheduler had stopped. Inferred by its sidecar from dkron's answer, or from a closed port while the
    /// pod was terminating.
    pub was_stop_seen: bool,
    /// Another scheduler has started since, and knows nothing of the run. Inferred from a recorded gap that ends after
    /// the due time.
    pub was_replaced: bool,
    /// A new leader had restarted the period of this `@every` job, so its timer ended later.
    pub has_later_timer: bool,
    /// dkron skipped some `forbid` job at that time, because it could not list the runs in progress.
    pub left_overlap_unchecked: bool,
    /// A server failed or left at about that time.
    pub lost_a_server: bool,
    /// The node of the failed attempt was gone, and dkron sends a retry to no other.
    pub lost_retry_node: bool,
    /// dkron logged a failure after the parent's end, which makes it drop the remaining children.
    pub failed_after_parent: bool,
    /// The parent has succeeded only on a retry. dkron counts the failed attempt, and starts no children.
    pub was_parent_retried: bool,
    /// Each attempt to connect to the run's node has failed, or was made after that node was gone.
    pub could_not_connect: bool,
    /// The parent's run is still in `/v1/busy`.
    pub is_busy_with_parent: bool,
    /// dkron is still sending the run, or has yet to reach it.
    pub may_still_send: bool,
}

/// Which logs are complete for the time of the run. Only in those does the absence of a line mean anything.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// This leader was in charge of the run, and would have logged any attempt.
    pub leader: bool,
    /// Every server that can have sent the run would have logged that.
    pub senders: bool,
    /// Every node that can have received the run would have logged that.
    pub receivers: bool,
    /// The wrapper of such a node has not answered yet.
    pub has_silent_node: bool,
    /// The latest time at which one of those wrappers stopped answering.
    pub silent_since: Option<Timestamp>,
    /// A former leader does not answer, and may still be trying to deliver the run.
    pub has_silent_sender: bool,
}

/// How far the job's executions can be trusted to show the run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ExecutionFacts {
    /// The executions have been read, or the job list shows that there is none for a run that was never sent. If other
    /// runs can hold this one up, `/v1/busy` has been read too.
    pub are_known: bool,
    pub are_read: bool,
    pub has_read_failed: bool,
    /// The disks were lost or restored after the due time.
    pub were_lost: bool,
    /// An execution from before the due time still exists, so none has been erased since.
    pub reach_back: bool,
    /// The job has had a result that can be this run's, and whose execution is gone.
    pub has_erased_result: bool,
    /// `has_erased_result` is about the last result from before the next scheduler started, and not about a later one.
    pub is_result_before_gap: bool,
    /// The job looks as it would if the run had started, and its execution had been erased.
    pub may_be_erased: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    pub due: Timestamp,
    pub now: Timestamp,
    /// The end of the time that this round examines.
    pub round_end: Timestamp,
    /// When the first scheduler after the due time started, if there has been another.
    pub resumed_at: Option<Timestamp>,
    pub scheduler_start: Option<Timestamp>,
    /// Since when the job's executions have been needed.
    pub unread_since: Timestamp,
    pub dispatch_limit: SignedDuration,
}

impl Evidence {
    /// Whether a node has received the run, or a server has logged that it sent, dropped or skipped it.
    pub fn was_attempted(&self) -> bool {
        self.start != StartSign::None || self.trace.shows_attempt()
    }

    /// Whether the leader's complete log shows no attempt.
    pub fn was_passed_over(&self) -> bool {
        self.coverage.leader && !self.was_attempted()
    }
}
