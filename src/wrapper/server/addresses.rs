//! Keeps Raft from dialing an address that another server now has.
//!
//! Raft dials the stored address of every member that Serf does not list, and does not check who answers. Pods get new
//! addresses when they restart, and a volume may be a copy. So the answer can come from this server or a peer, whose
//! vote then counts twice, or from another cluster's server, whose log a leader overwrites.
//!
//! A stored address is therefore trusted only if that very member is known to have it now. The wrapper replaces the
//! others before dkron starts. It never changes who votes: only a Raft leader does that.
//!
//! A member can also lose its address to a peer while this server runs. If there is no leader to correct that, the peer
//! waits, and this server restarts dkron to replace the address.

use std::net::SocketAddr;

use super::StateMachine;
use super::cluster_view::{ClusterView, Peer};
use super::input::AddressPoll;
use crate::common::protocol::state::{Name, RaftServer};

impl StateMachine {
    /// Whether the stored addresses must be checked before dkron starts. A leader corrects this server's own entry, which
    /// is all that a rolling restart needs. But this server can stand for election before it has heard from that leader.
    pub fn must_check_addresses(&self) -> bool {
        let view = &self.view;
        let members = &view.marker.members;
        let has_untrusted = members.is_empty() || members.iter().any(|member| view.is_untrusted(member));
        view.has_raft_state() && (view.leader().is_none() || has_untrusted)
    }

    /// Gives each other member that is absent or has moved an address at which nothing can listen. dkron 4 finds it
    /// through Serf. The next leader then logs its real address, which also corrects the servers that join later.
    /// dkron 3 does not ask Serf, so it gets the real addresses at once.
    pub fn with_trusted_addresses(&self, members: &[RaftServer]) -> Vec<RaftServer> {
        let view = &self.view;
        // A single server dials no other. But dkron 3 would later remove itself from Raft to correct its own address.
        if members.len() == 1 && view.peers.is_empty() && !view.is_dkron_v3() {
            return members.to_vec();
        }
        // The others learn this server's new address only from a log entry. As the leader, it writes one only if it has
        // an address to correct, so it keeps none of theirs. dkron 3 needs them, and so writes no such entry.
        let has_moved = members.iter().any(|member| member.id == view.local.node && !view.is_at_stored_address(member));
        let replace = |(member, number): (&RaftServer, u8)| {
            let is_kept = !has_moved && view.is_at_stored_address(member);
            let is_usable = member.id == view.local.node || view.is_dkron_v3() || is_kept;
            let current = view.advertised_address(&member.id).filter(|_| is_usable);
            // Raft rejects a configuration that has an address twice.
            let address = current.unwrap_or(SocketAddr::from(([127, 0, 0, number], 0)));
            RaftServer { address: address.to_string().into(), ..member.clone() }
        };
        members.iter().zip(1..=u8::MAX).map(replace).collect()
    }

    /// The other members that this server would dial at an untrusted address, if replacing the addresses has failed.
    ///
    /// `stored` is the Raft configuration on the disk. If that was unreadable, the marker file stands in for it. With a
    /// leader the result is empty, because only joining that leader can correct the addresses.
    pub fn untrusted_members(&self, stored: Option<Vec<RaftServer>>) -> Vec<RaftServer> {
        if self.view.leader().is_some() {
            return Vec::new();
        }
        let mut members = stored.unwrap_or_else(|| self.view.marker.members.clone());
        members.retain(|member| self.view.is_untrusted(member));
        members
    }

    /// Whether `poll` shows that another server than `member` has that member's stored address.
    pub fn is_address_taken(&self, member: &RaftServer, poll: &AddressPoll) -> bool {
        if member.dialable_ip() != Some(poll.ip) {
            return false;
        }
        let Some(state) = &poll.wrapper else { return poll.dkron.is_some() };
        let view = &self.view;
        // A copy in another Kubernetes cluster can have the same names.
        let is_other_set =
            state.set_uid.as_ref().zip(view.fresh_desired()).is_some_and(|(uid, own)| *uid != own.set_uid);
        let is_other_cluster = state.namespace != view.local.namespace || state.cluster != view.local.cluster;
        state.node != member.id || is_other_cluster || is_other_set
    }
}

impl ClusterView {
    /// Whether the member is known to have the address in its Raft entry. This is false for an unreachable peer.
    fn is_at_stored_address(&self, member: &RaftServer) -> bool {
        member.address.parse().is_ok_and(|address| Some(address) == self.advertised_address(&member.id))
    }

    /// Whether this server would dial the member at an address that the member is not known to have.
    fn is_untrusted(&self, member: &RaftServer) -> bool {
        member.id != self.local.node && member.dialable_ip().is_some() && !self.is_at_stored_address(member)
    }

    /// Whether this is dkron 3, and the last known Raft configuration (in `dkron-ha.json`) does not list this server at
    /// its current address.
    pub fn has_stale_raft_address(&self) -> bool {
        let local_entry = self.marker.members.iter().find(|server| server.id == self.local.node);
        self.is_dkron_v3() && !local_entry.is_some_and(|server| self.is_at_stored_address(server))
    }

    /// Whether dkron dials a member at an address that only a leader or a restart corrects. dkron 3 does so for every
    /// member that has moved. With dkron 4 it only matters if a peer now has the address.
    pub fn dials_outdated_address(&self) -> bool {
        let Some(raft) = &self.raft else { return false };
        let has_moved =
            |member: &RaftServer| self.advertised_address(&member.id).is_some() && !self.is_at_stored_address(member);
        let counts_twice = |peer: &Peer| {
            let identity = peer.state().zip(self.advertised_address(peer.node()));
            identity.is_some_and(|(state, address)| find_double(&raft.servers, &state.node, address).is_some())
        };
        (self.is_dkron_v3() && raft.servers.iter().any(has_moved)) || self.peers().any(counts_twice)
    }

    /// The member in whose place a running peer would dial this server, while there is no leader.
    pub(super) fn mistaken_for(&self) -> Option<&Name> {
        let address = self.advertised_address(&self.local.node)?;
        // Only a peer with a wrapper can correct its configuration.
        let configurations = self.serving_peers().filter_map(|peer| peer.state()?.raft_configuration());
        configurations
            .filter(|_| self.leader().is_none())
            .find_map(|servers| find_double(servers, &self.local.node, address))
    }
}

/// The other member that `servers` lists at the address of `node`, if counting that node's vote twice could fake a
/// majority. Of up to three members, a candidate and one other are a real majority.
fn find_double<'a>(servers: &'a [RaftServer], node: &Name, address: SocketAddr) -> Option<&'a Name> {
    let other = servers.iter().find(|member| member.id != *node && member.address.parse() == Ok(address))?;
    (servers.len() > 3).then_some(&other.id)
}
