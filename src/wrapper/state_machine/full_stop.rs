//! The shutdown when no server will remain: a single server restarts, all servers stop together, or there is no quorum.
//!
//! The leader goes first. Its `/v1/leave` stops the scheduler and waits for the scheduled runs before it stops Raft,
//! and the followers keep the quorum that records their results. They then exit before they can elect a new leader, so
//! the Raft configuration keeps all its voters.

use super::action::Action;
use super::cluster_view::{ClusterView, Peer};
use super::reason::Reason;
use super::{Stage, StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::Phase;

/// The progress of a shutdown in which no server remains.
#[derive(Debug, Default)]
pub struct FullStop {
    since: Moment,
    /// When this server last had to wait for the leader's job runs to end.
    last_waited_for_runs: Moment,
    /// When this server last knew that it had every committed entry, while it waited for the leader.
    log_last_complete: Option<Moment>,
    /// When this server, as the leader, requested its leave.
    pub leave_requested: Option<Moment>,
    /// The leave request has succeeded or was refused.
    pub leave_finished: bool,
}

impl FullStop {
    pub fn new(now: Moment) -> Self {
        Self { since: now, last_waited_for_runs: now, ..Self::default() }
    }
}

impl StateMachine {
    /// Advances a shutdown in which no server remains. If `out_of_time` is true, the grace period is almost over, and
    /// job runs are no longer waited for.
    pub(super) fn advance_full_stop(&mut self, out_of_time: bool) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let Some(full_stop) = &mut shutdown.full_stop else { return };
        let view = &mut self.view;
        let now = view.now.at;

        let is_leading = self.dkron.dispatches.is_leading && !full_stop.leave_finished;
        if !out_of_time && (is_leading || view.is_leader_finishing_runs(full_stop.since)) {
            full_stop.last_waited_for_runs = now;
            if view.has_complete_log {
                full_stop.log_last_complete = Some(now);
            }
            if is_leading && full_stop.leave_requested.is_none() {
                full_stop.leave_requested = Some(now);
                self.actions.push(Action::Leave);
            }
            return self.set_reason(Reason::FinishingRuns);
        }

        // Wait for the peers with higher ordinals to exit first. The server with the lowest ordinal, which may come
        // back alone, then has every committed entry.
        let peers_have_quorum = view.peers_have_quorum();
        let higher_ordinal_is_serving = view.serving_peers().any(|peer| !view.has_lower_ordinal(peer));
        let waited = now.since(full_stop.last_waited_for_runs);
        if peers_have_quorum && higher_ordinal_is_serving && waited < times::EXIT_ORDER_TIMEOUT {
            return;
        }

        // Write the marker file only if it lists members. A file without members would make the disk count as empty at
        // the next start, although this server may just have joined the cluster.
        if !view.marker.members.is_empty() {
            // A log that had every committed entry a moment ago still counts as complete. Servers notice the leader's
            // leave at slightly different times, which briefly looks like a network partition.
            let was_just_complete =
                full_stop.log_last_complete.is_some_and(|moment| now.since(moment) < times::PROPAGATION_DELAY);
            // Do not record the log as complete if the peers still have a quorum, because they could commit more
            // entries after this server has exited.
            view.marker.has_complete_log = (view.has_complete_log || was_just_complete) && !peers_have_quorum;
            self.write_marker();
        }
        self.terminate_without_leave(Reason::NoServerRemains);
    }
}

impl ClusterView {
    /// Whether another server leads and is leaving, or leads and is about to start its leave.
    fn is_leader_finishing_runs(&self, full_stop_since: Moment) -> bool {
        let Some(leader) = self.peers().filter_map(Peer::state).find(|state| state.leads) else { return false };
        let mut pods = self.fresh_desired().into_iter().flat_map(|desired| &desired.pods);
        let is_terminating = leader.phase == Phase::Holding || pods.any(|pod| pod.name == leader.pod && pod.deleting);
        // The leader needs at most this long to recognise that no server will remain, and its peers to see that it has
        // begun to leave.
        let decision_timeout = times::DESIRED_STATE_TIMEOUT + times::PROPAGATION_DELAY;
        leader.phase == Phase::Leaving || (is_terminating && self.now.at.since(full_stop_since) < decision_timeout)
    }
}
