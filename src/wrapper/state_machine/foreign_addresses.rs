//! Keeps dkron from speaking Raft to another cluster's servers.
//!
//! Raft dials the stored address of every member that Serf does not list, and a server accepts entries from any leader
//! with a later term. That address belongs to another cluster if the volume is a copy, or if Kubernetes has given it to
//! another pod. The wrapper then replaces the addresses through `raft/peers.json`, and keeps the members.
//!
//! It does that only if it must, because `peers.json` also makes dkron take its uncommitted entries for committed ones.

use std::net::{IpAddr, SocketAddr};

use super::StateMachine;
use super::cluster_view::Peer;
use super::input::{AddressPoll, Reply};
use crate::common::protocol::state::RaftServer;

impl StateMachine {
    /// The Raft configuration in the marker file. Empty if the disk has no marker file.
    pub fn known_members(&self) -> &[RaftServer] {
        &self.view.marker.members
    }

    /// The IP addresses at which this server would dial the others, and that are not known to be this cluster's.
    /// There are none while the cluster has a leader, whose configuration replaces this server's when it joins.
    pub fn unverified_addresses(&self, members: &[RaftServer]) -> Vec<IpAddr> {
        let view = &self.view;
        let is_own = |ip| {
            let has_it = |peer: &Peer| [peer.ip(), view.pod_ip(&peer.name.pod)].contains(&Some(ip));
            view.local.ip == Some(ip) || view.peers().any(has_it)
        };
        let others = members.iter().filter(|member| member.id != view.local.node && view.leader().is_none());
        let addresses = others.filter_map(|member| member.address.parse::<SocketAddr>().ok());
        addresses.filter(|address| address.port() != 0).map(|address| address.ip()).filter(|ip| !is_own(*ip)).collect()
    }

    /// Whether another cluster's server has answered at an [unverified address](Self::unverified_addresses).
    pub fn is_foreign(&self, poll: &AddressPoll) -> bool {
        let Reply::Answer(state) = &poll.wrapper else { return matches!(poll.dkron, Reply::Answer(_)) };
        let view = &self.view;
        // A copy in another Kubernetes cluster can have the same names.
        let is_other_set =
            state.set_uid.as_ref().zip(view.fresh_desired()).is_some_and(|(uid, own)| *uid != own.set_uid);
        state.namespace != view.local.namespace || state.cluster != view.local.cluster || is_other_set
    }

    /// Returns the members at their current addresses. One that is absent gets an address at which nothing can listen,
    /// until it joins and the leader records its real one.
    pub fn with_own_addresses(&self, members: &[RaftServer]) -> Vec<RaftServer> {
        let replace = |(member, number): (&RaftServer, u8)| {
            // Raft rejects a configuration that has an address twice.
            let address = self.view.current_address(&member.id).unwrap_or(SocketAddr::from(([127, 0, 0, number], 0)));
            RaftServer { address: address.to_string().into(), ..member.clone() }
        };
        members.iter().zip(1..=u8::MAX).map(replace).collect()
    }
}
