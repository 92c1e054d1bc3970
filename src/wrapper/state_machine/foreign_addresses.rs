//! Keeps dkron from speaking Raft to another cluster's servers.
//!
//! Raft dials the stored address of every member that Serf does not list, and a server accepts entries from any leader
//! with a later term. That address belongs to another cluster if the volume is a copy, or if Kubernetes has given it to
//! another pod. The wrapper then replaces the stored addresses, and keeps the members.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::StateMachine;
use super::cluster_view::Peer;
use super::input::{AddressPoll, Reply};
use crate::common::protocol::state::RaftServer;

impl StateMachine {
    /// The IP addresses at which this server may dial the others, according to its Raft log or its marker file, and that
    /// are not known to be this cluster's. There are none while the cluster has a leader, whose configuration replaces
    /// this server's when it joins.
    pub fn unverified_addresses(&self, read_stored: impl FnOnce() -> Vec<RaftServer>) -> BTreeSet<IpAddr> {
        let view = &self.view;
        if view.leader().is_some() || !view.has_raft_state() {
            return BTreeSet::new();
        }
        let stored = read_stored();
        let is_own = |ip| {
            let has_it = |peer: &Peer| [peer.ip(), view.pod_ip(&peer.name.pod)].contains(&Some(ip));
            view.local.ip == Some(ip) || view.peers().any(has_it)
        };
        let others = stored.iter().chain(&view.marker.members).filter(|member| member.id != view.local.node);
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

    /// Gives each other member that is absent or has moved an address at which nothing can listen. dkron 4 finds it
    /// through Serf. The next leader then logs its real address, which also corrects the servers that join later.
    /// dkron 3 does not ask Serf, so it gets the real addresses at once.
    pub fn with_own_addresses(&self, members: &[RaftServer]) -> Vec<RaftServer> {
        let replace = |(member, number): (&RaftServer, u8)| {
            let needs_address = member.id == self.view.local.node || self.view.is_dkron_v3();
            let current = self.view.current_address(&member.id);
            let usable = current.filter(|current| needs_address || member.address.parse() == Ok(*current));
            // Raft rejects a configuration that has an address twice.
            let address = usable.unwrap_or(SocketAddr::from(([127, 0, 0, number], 0)));
            RaftServer { address: address.to_string().into(), ..member.clone() }
        };
        members.iter().zip(1..=u8::MAX).map(replace).collect()
    }
}
