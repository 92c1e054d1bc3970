//! Finds out when a server that has just started has applied its Raft log.
//!
//! dkron keeps its jobs in memory, and rebuilds them from the log at every start. That can take minutes, during which the
//! server already votes. If it became the leader, no job would start until it had finished. dkron does not show its
//! applied index, so the wrapper compares the server's jobs with the leader's.

use super::action::Action;
use super::input::JobTotals;
use super::reason::Reason;
use super::{StateMachine, times};
use crate::common::moment::{ConditionTimer, Moment};
use crate::wrapper::model::RequestResult;

/// What is known about how far the current dkron process has applied its log.
#[derive(Debug, Default)]
pub struct Replay {
    stage: ReplayStage,
    /// When the jobs were first compared.
    began: Option<Moment>,
    requested: Moment,
    next_request: Moment,
    /// The leader's totals at the previous comparison.
    previous: Option<JobTotals>,
    leader_unreadable: ConditionTimer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReplayStage {
    #[default]
    Waiting,
    Applied,
    /// The wrapper cannot tell, and no longer waits.
    Unknown,
}

impl Replay {
    pub fn is_waiting(&self) -> bool {
        self.stage == ReplayStage::Waiting
    }

    /// The value of `WrapperState::log_applied`.
    pub fn is_applied(&self) -> Option<bool> {
        (self.stage != ReplayStage::Unknown).then_some(self.stage == ReplayStage::Applied)
    }

    /// Records the response to `Action::CompareJobs`.
    pub fn record(&mut self, local: &RequestResult<JobTotals>, leader: &RequestResult<JobTotals>, now: Moment) {
        // Listing thousands of jobs is expensive, so keep the leader busy with it for only a part of the time.
        self.next_request = now + times::FAST_POLL_INTERVAL.max(now.since(self.requested) * 2);
        if self.leader_unreadable.track(leader.is_err(), now) >= Some(times::LEADER_JOBS_TIMEOUT) {
            self.stage = ReplayStage::Unknown;
        }
        let Ok(leader) = leader else { return };
        let previous = self.previous.replace(*leader).unwrap_or(*leader);
        if local.as_ref().is_ok_and(|local| local.is_between(previous, *leader)) {
            self.stage = ReplayStage::Applied;
        }
    }
}

impl JobTotals {
    /// Whether the leader can have had these totals between two readings. Merely reaching the leader's numbers would not
    /// do, because the log can contain jobs that were deleted later.
    fn is_between(self, earlier: Self, later: Self) -> bool {
        let is_within = |value: u64, one: u64, other: u64| (one.min(other)..=one.max(other)).contains(&value);
        is_within(self.jobs, earlier.jobs, later.jobs) && is_within(self.results, earlier.results, later.results)
    }
}

impl StateMachine {
    /// Compares this server's jobs with the leader's, until they match or the wait is over.
    pub(super) fn track_log_replay(&mut self) {
        let now = self.view.now.at;
        let replay = &mut self.dkron.replay;
        if !replay.is_waiting() || !self.view.local_knows_leader() {
            return;
        }
        if self.view.is_leader() {
            replay.stage = ReplayStage::Unknown;
        } else if now.since(*replay.began.get_or_insert(now)) >= times::LOG_REPLAY_TIMEOUT {
            replay.stage = ReplayStage::Unknown;
            self.log(Reason::LogReplayTimedOut);
        } else if let Some(leader) = self.view.leader_http_address().filter(|_| now >= replay.next_request) {
            replay.requested = now;
            replay.next_request = now + times::JOB_LIST_TIMEOUT * 2;
            self.actions.push(Action::CompareJobs(leader));
        }
    }
}
