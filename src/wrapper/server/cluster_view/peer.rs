//! The other servers: how they are discovered, how their responses are verified, and what they report.

use std::mem;
use std::net::{IpAddr, SocketAddr};

use super::{ClusterView, TrackedMember};
use crate::common::moment::Moment;
use crate::common::protocol::state::{
    DiskState, Leader, Name, PROTOCOL_VERSION, Phase, RaftServer, SerfMember, WrapperState,
};
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::input::{AddressPoll, DkronView, PeerName};

/// Another server of the StatefulSet.
#[derive(Debug, Default)]
pub struct Peer {
    pub name: PeerName,
    /// The result of the latest poll. `None` if there was no response that verifiably came from this peer.
    response: Option<PeerResponse>,
    /// When the latest finished poll began, whether or not it was answered.
    pub polled_at: Option<Moment>,
    /// When that poll ended. A slow DNS lookup or a dead address can make this seconds later.
    pub poll_ended_at: Moment,
    /// The peer was stopping when it last answered. This value is kept while the peer is unreachable.
    pub announced_shutdown: bool,
    /// The Raft configuration of an uninjected peer (one without a wrapper), which is read from its dkron directly.
    pub uninjected_raft: Option<Vec<RaftServer>>,
    /// The entry for this server's node name in the peer's Serf member list.
    pub our_serf_entry: Option<TrackedMember>,
}

/// A response that verifiably came from the expected peer.
#[derive(Debug)]
struct PeerResponse {
    ip: IpAddr,
    /// The RPC address that the peer advertises, if that is not its pod's.
    advertised: Option<SocketAddr>,
    /// The state that the peer's wrapper reported. `None` if the peer has no wrapper, or one with another protocol
    /// version.
    state: Option<WrapperState>,
    /// What the peer's dkron reports. `None` if its HTTP API does not answer.
    dkron: Option<DkronView>,
}

impl Peer {
    /// Whether the peer's wrapper or dkron answered the latest poll.
    pub fn is_reachable(&self) -> bool {
        self.response.is_some()
    }

    /// The IP of the peer's dkron, if the peer answered the latest poll.
    pub fn ip(&self) -> Option<IpAddr> {
        Some(self.response.as_ref()?.ip)
    }

    /// The RPC address that the peer advertises in place of its pod's.
    pub fn advertised(&self) -> Option<SocketAddr> {
        self.response.as_ref()?.advertised
    }

    /// The IP at which Serf should list the peer, if the peer answered the latest poll.
    pub fn advertised_ip(&self) -> Option<IpAddr> {
        self.advertised().map(|address| address.ip()).or(self.ip())
    }

    /// The state that the peer's wrapper reports. `None` if the peer is unreachable or has no compatible wrapper.
    pub fn state(&self) -> Option<&WrapperState> {
        self.response.as_ref()?.state.as_ref()
    }

    pub fn phase(&self) -> Option<Phase> {
        Some(self.state()?.phase)
    }

    /// What the peer's dkron reports. `None` if its HTTP API does not answer.
    pub fn dkron(&self) -> Option<&DkronView> {
        self.response.as_ref()?.dkron.as_ref()
    }

    /// Whether the peer's dkron API answers.
    pub fn is_serving(&self) -> bool {
        self.dkron().is_some()
    }

    /// Whether the peer's dkron names this leader. That includes the leader itself.
    pub fn follows(&self, leader: &Leader) -> bool {
        self.dkron().is_some_and(|dkron| dkron.leader.as_ref() == Some(leader))
    }

    /// Whether the peer's wrapper reports that dkron is serving, and has not been told to leave.
    pub fn is_participating(&self) -> bool {
        self.is_serving() && matches!(self.phase(), Some(Phase::Serving | Phase::Holding))
    }

    /// The peer's dkron node name. It is assumed to be the pod name unless the peer's wrapper reports another.
    pub fn node(&self) -> &Name {
        self.state().map_or(&self.name.pod, |state| &state.node)
    }

    /// Whether the peer's wrapper reports that its disk is empty and that it is waiting to start dkron.
    pub fn is_waiting_with_empty_disk(&self) -> bool {
        self.state().is_some_and(|state| state.disk == DiskState::Empty && state.phase == Phase::Waiting && !state.up)
    }

    /// Whether the peer's wrapper reports Raft state. This is false for a peer that is unreachable or has no wrapper,
    /// so false does not prove that the disk is empty.
    pub fn has_raft_state(&self) -> bool {
        self.state().is_some_and(|state| state.disk != DiskState::Empty)
    }

    /// The ID of the cluster that the peer's Raft state belongs to.
    pub fn cluster_id(&self) -> Option<&Name> {
        self.state().filter(|_| self.has_raft_state())?.owner.as_ref()?.cluster_id.as_ref()
    }

    /// The peer's Raft configuration, unless it is unknown or empty.
    pub fn raft_configuration(&self) -> Option<&[RaftServer]> {
        match self.state() {
            Some(state) => state.raft_configuration(),
            None => self.uninjected_raft.as_deref().filter(|servers| !servers.is_empty()),
        }
    }

    /// Whether the peer has no wrapper, and its Raft configuration was empty when it was read. dkron's own bootstrap on
    /// that peer is then waiting for more servers, or has stalled.
    pub fn is_uninjected_and_empty(&self) -> bool {
        self.uninjected_raft.as_ref().is_some_and(Vec::is_empty)
    }

    /// Whether the peer confirms that it has never known a leader. A peer without a wrapper confirms that by having an
    /// empty Raft configuration.
    pub fn has_never_known_leader(&self) -> bool {
        match self.state() {
            Some(state) => !state.formed && state.disk == DiskState::Empty,
            None => self.is_uninjected_and_empty(),
        }
    }

    /// The peer's IP, if its dkron API answers but it has no wrapper with this protocol version.
    fn uninjected_ip(&self) -> Option<IpAddr> {
        self.ip().filter(|_| self.state().is_none() && self.is_serving())
    }

    /// Updates `our_serf_entry`, the peer's Serf entry for this server, from the peer's latest response.
    fn track_our_serf_entry(&mut self, local_node: &Name, now: Moment) {
        let previous = self.our_serf_entry.take();
        let Some(dkron) = self.dkron() else { return };
        let Some(member) = dkron.members.iter().find(|member| member.name == *local_node).cloned() else { return };
        // Determine since when the peer's Serf entry for this server has been unchanged. A peer's wrapper reports that.
        // For a peer without a wrapper, use the time at which this server first saw the entry in its current form.
        let reported_since = member.seen_for.map(|age| Moment(now.0.saturating_sub(age)));
        let is_unchanged = |SerfMember { ip, status, .. }: &SerfMember| *ip == member.ip && *status == member.status;
        let observed_since = previous.filter(|previous| is_unchanged(&previous.member)).map(|previous| previous.since);
        let since = reported_since.or(observed_since).unwrap_or(now);
        self.our_serf_entry = Some(TrackedMember { member, since });
    }
}

impl ClusterView {
    /// Adds a pod to the peers that are polled, unless it is this pod or already a peer.
    pub fn add_peer(&mut self, pod: &Name) {
        if *pod == self.local.pod || self.peers.contains_key(pod) {
            return;
        }
        let initial_peers = &self.local.peers;
        let name = initial_peers.iter().find(|name| name.pod == *pod).cloned().unwrap_or_else(|| {
            // Derive the host name of a pod from a later scale-up by appending the DNS suffix of the StatefulSet's
            // initial pods, which all its pods share.
            let suffix = initial_peers.iter().find_map(|name| name.host.strip_prefix(&*name.pod)).unwrap_or_default();
            PeerName { pod: pod.clone(), host: format!("{pod}{suffix}").into() }
        });
        self.peers.insert(pod.clone(), Peer { name, ..Peer::default() });
    }

    /// Adds a pod that has polled this server as a peer, if its name belongs to the same StatefulSet.
    ///
    /// Until the sidecar first reports the StatefulSet's pods in `desired.json`, this is the only way to learn of
    /// servers that a scale-up has added.
    pub fn record_polled_by(&mut self, pod: &Name) {
        if self.desired.is_none() && ordinal(pod).is_some() && set_name(pod) == set_name(&self.local.pod) {
            self.add_peer(pod);
        }
    }

    /// Records the results of a poll of `pod` that began at `started`.
    pub fn record_peer_poll(&mut self, pod: &Name, started: Moment, polls: RequestResult<Vec<AddressPoll>>) {
        let response = polls.into_iter().flatten().find_map(|poll| self.verify_response(pod, poll));
        let Some(peer) = self.peers.get_mut(pod) else { return };
        // Polls can finish out of order. An older one must not replace a newer one.
        if peer.polled_at.is_some_and(|latest| latest > started) {
            return;
        }
        peer.response = response;
        peer.polled_at = Some(started);
        peer.poll_ended_at = self.now.at;
        peer.track_our_serf_entry(&self.local.node, self.now.at);
        if peer.uninjected_ip().is_none() {
            peer.uninjected_raft = None;
        }
        if peer.is_reachable() {
            peer.announced_shutdown = peer.phase().is_some_and(Phase::is_stopping);
        }
    }

    /// Accepts a response only if it verifiably came from `pod`, because pod IPs are reused, even across namespaces.
    ///
    /// A wrapper must report the expected pod, namespace and cluster. A dkron without a wrapper counts only if
    /// Kubernetes reports that the pod has this IP.
    fn verify_response(&self, pod: &Name, poll: AddressPoll) -> Option<PeerResponse> {
        let ip = poll.ip;
        let direct_dkron = poll.dkron;
        let Some(mut state) = poll.wrapper else { return self.verify_uninjected_response(pod, ip, direct_dkron) };
        if state.pod != *pod || state.namespace != self.local.namespace || state.cluster != self.local.cluster {
            return None;
        }
        if state.protocol != PROTOCOL_VERSION {
            return Some(PeerResponse { ip, advertised: None, state: None, dkron: direct_dkron });
        }
        let members = mem::take(&mut state.members);
        let dkron = state.up.then(|| DkronView {
            leader: state.leader.clone(),
            is_leader: state.leads,
            members,
            ..DkronView::default()
        });
        Some(PeerResponse { ip: gossip_ip(ip, state.ip), advertised: state.advertised, state: Some(state), dkron })
    }

    /// Accepts the response of a dkron without a wrapper, if Kubernetes reports that `pod` has the IP that was polled.
    fn verify_uninjected_response(
        &self,
        pod: &Name,
        polled_ip: IpAddr,
        mut dkron: Option<DkronView>,
    ) -> Option<PeerResponse> {
        let is_verified = dkron.is_some() && self.pod_ip(pod) == Some(polled_ip);
        // No wrapper reports what this peer advertises. So take the IP from the peer's own Serf entry, and assume that
        // the port is the same as this server's.
        let serf_ip = dkron.as_ref().and_then(|dkron| dkron.own_ip(pod));
        let ip = gossip_ip(polled_ip, serf_ip);
        let port = self.local.advertised.map_or(self.local.rpc_port, |address| address.port());
        let advertised = serf_ip.filter(|serf_ip| *serf_ip != ip).map(|serf_ip| SocketAddr::new(serf_ip, port));
        if let Some((dkron, advertised)) = dkron.as_mut().zip(advertised) {
            dkron.name_itself(pod, advertised);
        }
        is_verified.then_some(PeerResponse { ip, advertised, state: None, dkron })
    }

    /// The values for dkron's `--join`: the IPs of the peers whose dkron API currently answers.
    pub fn join_addresses(&self) -> Vec<Name> {
        self.serving_peers().filter_map(Peer::ip).map(|ip| ip.to_string().into()).collect()
    }

    /// The RPC address of a peer without a wrapper whose Raft configuration has not been read yet.
    pub fn unqueried_uninjected_peer(&self) -> Option<SocketAddr> {
        let ip = self.peers().filter(|peer| peer.uninjected_raft.is_none()).find_map(Peer::uninjected_ip)?;
        Some(SocketAddr::new(ip, self.local.rpc_port))
    }

    /// The peer that has this RPC address and runs dkron without a wrapper.
    pub fn uninjected_peer_at(&mut self, address: SocketAddr) -> Option<&mut Peer> {
        let port = self.local.rpc_port;
        self.peers.values_mut().find(|peer| peer.uninjected_ip().is_some_and(|ip| SocketAddr::new(ip, port) == address))
    }

    /// The peer that has this server's node name, and the better claim to it: it runs dkron, or else it has Raft state,
    /// or else the lower ordinal.
    pub fn name_owner(&self) -> Option<&Peer> {
        self.peers().filter(|peer| self.is_namesake(peer)).find(|peer| {
            let is_first = if peer.has_raft_state() == self.has_raft_state() {
                self.has_lower_ordinal(peer)
            } else {
                peer.has_raft_state()
            };
            peer.phase() != Some(Phase::Waiting) || is_first
        })
    }

    /// Whether the peer's wrapper reports the same dkron node name as this server has.
    pub fn is_namesake(&self, peer: &Peer) -> bool {
        peer.state().is_some_and(|state| state.node == self.local.node)
    }

    /// Whether the peer's ordinal is lower than this server's.
    pub fn has_lower_ordinal(&self, peer: &Peer) -> bool {
        ordinal(&peer.name.pod) < ordinal(&self.local.pod)
    }
}

/// A dual-stack pod answers HTTP requests on both of its addresses, but its dkron gossips and runs Raft on only one.
fn gossip_ip(polled: IpAddr, reported: Option<IpAddr>) -> IpAddr {
    reported.filter(|reported| reported.is_ipv4() != polled.is_ipv4()).unwrap_or(polled)
}

/// The ordinal in the name of a StatefulSet's pod: 2 for `dkron-2`.
pub fn ordinal(pod: &str) -> Option<u32> {
    pod.rsplit_once('-')?.1.parse().ok()
}

/// Extracts the StatefulSet's name from the name of one of its pods: `dkron` for `dkron-2`.
pub fn set_name(pod: &str) -> Option<&str> {
    Some(pod.rsplit_once('-')?.0)
}
