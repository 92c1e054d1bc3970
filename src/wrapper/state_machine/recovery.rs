//! Recovery from a Raft configuration that can never reach quorum again.
//!
//! That happens when a scale-down has deleted a majority of the members or, with dkron 3, when the IPs of a majority
//! have changed. Each surviving member then edits its stored configuration before it starts dkron, which it does
//! without consensus. Done carelessly, that loses committed entries or splits the cluster, so
//! [`ClusterView::can_recover`] checks first that the survivors have all entries and agree on the members.

use std::net::SocketAddr;

use super::cluster_view::{ClusterView, Peer, majority};
use crate::common::moment::Moment;
use crate::common::protocol::state::{Name, Phase, RaftServer, contains_server};

/// Returns those members of a stored configuration that are among `survivors`, at the survivors' addresses. It adds no
/// server: only a leader may do that.
pub fn keep_only(survivors: &[RaftServer], stored: &[RaftServer]) -> Vec<RaftServer> {
    survivors.iter().filter(|server| contains_server(stored, &server.id)).cloned().collect()
}

impl ClusterView {
    /// Whether this is dkron 3, and the last known Raft configuration (in `dkron-ha.json`) does not list this server at
    /// its current IP.
    pub fn has_stale_raft_address(&self) -> bool {
        let local_entry = self.marker.members.iter().find(|server| server.id == self.local.node);
        self.is_dkron_v3() && !local_entry.is_some_and(|server| self.is_at_raft_address(server))
    }

    /// Whether the server is known to be at the IP in its Raft entry. This is false for an unreachable peer.
    fn is_at_raft_address(&self, server: &RaftServer) -> bool {
        server.address.parse().is_ok_and(|address: SocketAddr| Some(address.ip()) == self.current_ip(&server.id))
    }

    /// Filters out of a Raft configuration the servers whose pods a scale-down has deleted. This server is never
    /// filtered out.
    fn survivors<'a>(&'a self, servers: &'a [RaftServer]) -> impl Iterator<Item = &'a RaftServer> {
        servers.iter().filter(|server| server.id == self.local.node || !self.is_scaled_away(&server.id))
    }

    /// Whether the last known Raft configuration (in `dkron-ha.json`) cannot reach quorum, even if dkron starts on
    /// every member that a scale-down has not deleted.
    ///
    /// Returns false until Raft or all peers have confirmed that configuration, because the file may lack the last
    /// membership change.
    pub fn is_quorum_impossible(&self) -> bool {
        let members = &self.marker.members;
        if members.is_empty() || !(self.members_confirmed || self.all_agree_on_members()) {
            return false;
        }
        // With dkron 3, a remaining member can vote only if it is still at its old IP and has not lost its disk.
        let can_vote = |server: &&RaftServer| {
            let has_empty_disk = self.peer(&server.id).is_some_and(Peer::is_waiting_with_empty_disk);
            !self.is_dkron_v3() || (!has_empty_disk && self.is_at_raft_address(server))
        };
        self.survivors(members).filter(can_vote).count() < majority(members.len())
    }

    /// Whether the last known Raft configuration (in `dkron-ha.json`) lists exactly the servers of the StatefulSet, and
    /// every peer either reports the same members or is waiting with an empty disk. No server can then have missed a
    /// membership change.
    pub fn all_agree_on_members(&self) -> bool {
        let members = &self.marker.members;
        let has_same_members = |configuration: &[RaftServer]| {
            configuration.len() == members.len()
                && configuration.iter().all(|server| contains_server(members, &server.id))
        };
        let agrees = |peer: &Peer| {
            peer.is_waiting_with_empty_disk()
                || (peer.has_raft_state() && peer.raft_configuration().is_some_and(has_same_members))
        };
        members.len() == self.peers.len() + 1
            && self.peers().all(|peer| contains_server(members, peer.node()) && agrees(peer))
    }

    /// The new Raft configuration: the members that a scale-down has not deleted and that are
    /// in the configuration of every peer with Raft state, at their current IPs.
    ///
    /// Using the intersection of the configurations makes all survivors arrive at the same list.
    pub fn recovery_configuration(&self) -> Vec<RaftServer> {
        let peer_configurations: Vec<_> =
            self.peers().filter(|peer| peer.has_raft_state()).filter_map(Peer::raft_configuration).collect();
        let with_current_address = |server: &RaftServer| match self.current_address(&server.id) {
            Some(address) => RaftServer { address: address.to_string().into(), ..server.clone() },
            None => server.clone(),
        };
        self.survivors(&self.marker.members)
            .filter(|server| peer_configurations.iter().all(|configuration| contains_server(configuration, &server.id)))
            .map(with_current_address)
            .collect()
    }

    /// Whether it is safe to start dkron with [`Self::recovery_configuration`]. All of these conditions must hold:
    ///
    /// - The new configuration loses no committed entry, and includes this server.
    /// - Every other server in it is reachable, and no server's old configuration contradicts it.
    /// - A majority of its servers has Raft state.
    /// - If it drops members, the sidecar has confirmed their absence after `since`. They may have been scaled up again.
    pub fn can_recover(&self, since: Moment) -> bool {
        if self.survivors(&self.marker.members).count() < self.marker.members.len()
            && !self.has_desired_newer_than(since)
        {
            return false;
        }
        let recovered = self.recovery_configuration();
        // Raft adds or removes one server at a time. So a server's old Raft configuration is consistent with the
        // recovered one only if it lists at most one more member, not counting members that a scale-down has deleted.
        let is_within_one_change = |old: &[RaftServer]| self.survivors(old).count() <= recovered.len() + 1;
        let agrees = |peer: &Peer| {
            let Some(configuration) = peer.raft_configuration().filter(|_| peer.has_raft_state()) else {
                return peer.is_waiting_with_empty_disk();
            };
            if peer.phase() == Some(Phase::Waiting) {
                return is_within_one_change(configuration);
            }
            // A peer that has already started dkron agrees only if its Raft configuration contains a majority of the
            // recovered servers, with the same IDs and addresses.
            configuration.iter().filter(|server| recovered.contains(server)).count() >= majority(recovered.len())
        };
        let other_ids = || recovered.iter().map(|server| &server.id).filter(|id| **id != self.local.node);
        let peers_with_state = other_ids().filter(|id| self.peer(id).is_some_and(Peer::has_raft_state)).count();
        let servers_with_state = peers_with_state + 1;

        self.keeps_all_committed_entries(&recovered)
            && contains_server(&recovered, &self.local.node)
            && is_within_one_change(&self.marker.members)
            && other_ids().all(|id| self.peer(id).is_some_and(agrees))
            && servers_with_state >= majority(recovered.len())
    }

    /// Whether replacing the Raft configuration with `recovered` keeps every committed entry, although the members that
    /// a scale-down has deleted are dropped. That is so if there are no such members, or if a server in `recovered` is
    /// known to have every committed entry.
    fn keeps_all_committed_entries(&self, recovered: &[RaftServer]) -> bool {
        let reports_complete_log = |id: &Name| self.peer(id).and_then(Peer::state).is_some_and(|state| state.complete);
        let members = &self.marker.members;
        self.has_complete_log
            || self.survivors(members).count() == members.len()
            || recovered.iter().any(|server| reports_complete_log(&server.id))
    }
}
