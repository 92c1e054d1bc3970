//! The shutdown when no server will remain: a single server restarts, all servers stop together, or there is no quorum.
//!
//! 1. If the leader will be replaced, it keeps scheduling until the runs that were in progress at SIGTERM have ended.
//!    Its sidecar may [delay the leave](LeaveRequest) too.
//! 2. The leader calls `/v1/leave`, which stops the scheduler, and waits for the remaining runs before it stops Raft.
//!    Meanwhile the followers keep running, so that there is a quorum to record the results.
//! 3. The followers exit before they can elect a new leader, so no voter is removed from the Raft configuration.

use std::time::Duration;

use super::action::Action;
use super::cluster_view::{ClusterView, Peer};
use super::input::Storage;
use super::reason::Reason;
use super::{Stage, StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::leave_request::LeaveRequest;
use crate::common::protocol::state::Phase;

/// The progress of a shutdown in which no server remains.
#[derive(Debug, Default)]
pub struct FullStop {
    since: Moment,
    /// When this server last had to wait for the leader's job runs to end.
    last_waited_for_runs: Moment,
    /// This server has led during this shutdown. It then reports `Phase::Leaving`, which makes the followers wait.
    pub has_led: bool,
    /// When this server, as the leader, called `/v1/leave` on its dkron.
    pub leave_requested: Option<Moment>,
    /// The `/v1/leave` request has succeeded or was refused. A timeout does not count.
    pub leave_finished: bool,
}

impl FullStop {
    pub fn new(now: Moment) -> Self {
        Self { since: now, last_waited_for_runs: now, ..Self::default() }
    }
}

impl StateMachine {
    /// What to ask of the sidecar before dkron leaves. `None` unless this server is the leader.
    pub fn leave_request(&self) -> Option<LeaveRequest> {
        let request = match &self.stage {
            Stage::Stopping(shutdown) if shutdown.full_stop.is_some() => LeaveRequest {
                max_wait: self.scheduling_limit().saturating_sub(self.view.now.at.since(shutdown.since)),
                loses_jobs: self.view.local.storage == Storage::Ephemeral && !self.view.is_backup_off(),
            },
            _ => LeaveRequest::default(),
        };
        self.view.is_leader().then_some(request)
    }

    /// How long after SIGTERM the leader may keep its scheduler running. A run that starts just before the scheduler stops
    /// needs as much time as those that are running now.
    fn scheduling_limit(&self) -> Duration {
        self.wait_limit().min(self.view.grace_period() / 2)
    }

    /// Advances a shutdown in which no server remains. If `out_of_time` is true, the grace period is almost over, and
    /// job runs are no longer waited for.
    pub(super) fn advance_full_stop(&mut self, out_of_time: bool) {
        let wait_limit = self.scheduling_limit();
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let Some(full_stop) = &mut shutdown.full_stop else { return };
        let view = &self.view;
        let now = view.now.at;

        let is_leading = self.dkron.dispatches.is_leading && !full_stop.leave_finished;
        if !out_of_time && (is_leading || view.is_leader_finishing_runs(full_stop.since)) {
            full_stop.last_waited_for_runs = now;
            full_stop.has_led |= is_leading;
            // A team that scales to zero or deletes the StatefulSet wants no further runs. A run that needs another container
            // of the pod would fail, whereas a run that is skipped is reported.
            let keeps_scheduling = !view.is_no_server_desired()
                && !view.local.has_other_containers
                && now.since(shutdown.since) < wait_limit
                && self.dkron.dispatches.awaits_run_from_before(shutdown.since);
            if is_leading && !keeps_scheduling && full_stop.leave_requested.is_none() {
                full_stop.leave_requested = Some(now);
                self.actions.push(Action::Leave);
            }
            self.poll_runs(times::RUNS_POLL_INTERVAL);
            return self.set_reason(Reason::FinishingRuns);
        }

        // Wait for the peers with higher ordinals to exit first, so that the server with the lowest ordinal exits last
        // and has every committed Raft entry. Its volume is the one that a scale-down always keeps.
        let higher_ordinal_is_serving = view.serving_peers().any(|peer| !view.has_lower_ordinal(peer));
        let waited = now.since(full_stop.last_waited_for_runs);
        if view.peers_have_quorum() && higher_ordinal_is_serving && waited < times::EXIT_ORDER_TIMEOUT {
            return;
        }

        if out_of_time {
            self.report_unstarted_children();
        }
        self.terminate_without_leave(Reason::NoServerRemains);
    }
}

impl ClusterView {
    /// Whether another server is the leader and is leaving the cluster, or is about to. The leader waits for its job
    /// runs while it leaves, and needs this server to record their results.
    fn is_leader_finishing_runs(&self, full_stop_since: Moment) -> bool {
        let Some(leader) = self.peers().filter_map(Peer::state).find(|state| state.leads) else { return false };
        let mut pods = self.fresh_desired().into_iter().flat_map(|desired| &desired.pods);
        let is_terminating = leader.phase == Phase::Holding
            || self.are_all_pods_deleted_together()
            || pods.any(|pod| pod.name == leader.pod && pod.deleting);
        // How long to wait for a terminating leader to begin leaving the cluster. Within this time the leader
        // recognises that no server will remain, and its peers see that it has begun to leave.
        let decision_timeout = times::DESIRED_STATE_TIMEOUT + times::PROPAGATION_DELAY;
        leader.phase == Phase::Leaving || (is_terminating && self.now.at.since(full_stop_since) < decision_timeout)
    }
}
