//! Discards Raft state that is unreadable or may be wrong, so that this server rejoins with an empty disk.
//!
//! Two faults lead here:
//!
//! - dkron exits because it cannot read its Raft state.
//! - dkron has received a snapshot from the leader. It merges the snapshot into its jobs instead of replacing them, so
//!   it keeps the jobs that were deleted while it was away, and would run them once it leads.
//!
//! The state is only discarded while the other servers have a quorum, and after their leader has removed this server
//! from Raft. They then have every committed entry.

use super::cluster_view::{ClusterView, Peer, majority};
use super::reason::{Reason, StateFault};
use super::wait::StartupWait;
use super::{StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::{Name, contains_server};

/// Tells a snapshot that dkron has received from one that it has taken itself.
///
/// The files look the same, but the leader only sends a snapshot to a server that could not follow it, and does so as
/// soon as that server is back. dkron takes no snapshot itself in its first two minutes, and rarely does so later.
#[derive(Debug, Default)]
pub struct SnapshotWatch {
    /// Until when a snapshot may arrive. `None` until dkron has responded.
    until: Option<Moment>,
    /// Whether the first snapshot is harmless, because dkron has started without Raft state, or with a `peers.json`.
    pub is_first_snapshot_harmless: bool,
}

impl SnapshotWatch {
    /// `is_out_of_contact` is true if dkron cannot receive or store log entries, or could not until now.
    pub fn observe(&mut self, is_out_of_contact: bool, now: Moment) {
        if is_out_of_contact {
            self.until = Some(now + times::CATCH_UP_TIME);
        } else if !self.is_in_progress(now) {
            self.is_first_snapshot_harmless = false;
        }
    }

    fn is_in_progress(&self, now: Moment) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl StateMachine {
    /// Handles a new snapshot in dkron's data directory.
    pub(super) fn on_snapshot_saved(&mut self) {
        let catch_up = &mut self.dkron.catch_up;
        let is_harmless = std::mem::take(&mut catch_up.is_first_snapshot_harmless);
        if !is_harmless && catch_up.is_in_progress(self.view.now.at) && !self.view.is_leader() {
            // Record this on disk. dkron's next snapshot would include the deleted jobs, so they would survive a restart.
            self.view.marker.has_merged_snapshot = true;
            self.write_marker();
            self.log(Reason::SnapshotMerged);
        }
    }

    /// Handles the finding that dkron is exiting because it cannot read its Raft state.
    pub(super) fn on_state_corrupt(&mut self, error: Name) {
        self.dkron.is_state_corrupt = true;
        self.log(Reason::StateCorrupt(error));
    }
}

impl ClusterView {
    /// The fault for which the local Raft state should be discarded.
    pub fn state_fault(&self, wait: &StartupWait) -> Option<StateFault> {
        let merged = self.marker.has_merged_snapshot.then_some(StateFault::MergedSnapshot);
        wait.is_state_corrupt.then_some(StateFault::Corrupt).or(merged)
    }

    /// Whether another server leads, and the peers that follow it and are not stopping are a majority of its Raft
    /// configuration.
    pub fn has_quorum_elsewhere(&self) -> bool {
        self.has_quorum_among(|peer| !self.is_stopping(peer))
    }

    /// Like [`Self::has_quorum_elsewhere`], but counts exactly the peers that `counts` accepts.
    pub fn has_quorum_among(&self, counts: impl Fn(&Peer) -> bool) -> bool {
        let Some(leader) = self.leader() else { return false };
        let Some(configuration) = self.leader_configuration() else { return false };
        let followers = self.peers().filter(|peer| peer.follows(leader) && counts(peer));
        followers.filter(|peer| contains_server(configuration, peer.node())).count() >= majority(configuration.len())
    }
}
