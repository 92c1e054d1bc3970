//! What this server has observed about itself, its peers and its StatefulSet, and queries on that data.
//!
//! This module emits no actions. Its submodules each cover one source of information:
//!
//! | module | source |
//! | --- | --- |
//! | `peer` | polls of the other servers |
//! | `kubernetes` | the StatefulSet and its pods, from `desired.json` |
//! | `gossip` | the Serf member lists of the local dkron and of the peers |

mod gossip;
mod kubernetes;
mod peer;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::input::{DkronVersion, DkronView, LocalServer, Marker};
use crate::common::moment::{ConditionTimer, Moment, Now};
use crate::common::protocol::desired::DesiredState;
use crate::common::protocol::state::{
    DiskOwner, DiskState, DkronPorts, Leader, Name, RaftServer, SerfMember, contains_server,
};

pub use peer::{Peer, ordinal, set_name};

/// The cluster as one server sees it. Any part of it can be slightly out of date.
#[derive(Debug)]
pub struct ClusterView {
    /// The time of the current call of `StateMachine::step`.
    pub now: Now,
    /// The time of the first call of `StateMachine::step`.
    pub wrapper_started: Option<Moment>,
    pub local: LocalServer,
    /// The other servers whose pods exist or are within the StatefulSet's replicas, by pod name.
    pub peers: BTreeMap<Name, Peer>,
    /// Whether dkron's data directory currently contains Raft state.
    pub disk: DiskState,
    /// The contents of the marker file (`dkron-ha.json`), including changes that have not been written yet.
    pub marker: Marker,
    /// The latest response of the local dkron, or `None` if its HTTP API does not answer.
    pub local_dkron: Option<DkronView>,
    /// Since when the HTTP API of the local dkron has been answering.
    local_serving: ConditionTimer,
    /// The latest Raft configuration that was read since dkron started.
    pub raft: Option<RaftReading>,
    /// A leader that rejected a call from the local dkron binary, because its dkron version uses other gRPC service
    /// names.
    pub incompatible_leader: Option<Name>,
    /// The sidecar's latest report of the StatefulSet's state (`desired.json`), however old.
    desired: Option<DesiredSnapshot>,
    /// When the first `desired.json` with this pod's IP was received.
    published_at: Option<Moment>,
    /// The servers in the local dkron's Serf member list, by node name.
    serf_members: BTreeMap<Name, TrackedMember>,
}

/// A Raft configuration, and where and when it was read.
#[derive(Debug)]
pub struct RaftReading {
    pub servers: Vec<RaftServer>,
    pub read_at: Moment,
    /// True if the Raft configuration is the current leader's. Otherwise it is the local dkron's own, which may be out
    /// of date.
    pub from_leader: bool,
    /// The queried server's Raft was following a leader, regardless of what Serf shows.
    pub has_raft_leader: bool,
}

/// A Serf member, and since when it has had its current address and status.
#[derive(Debug)]
pub struct TrackedMember {
    member: SerfMember,
    since: Moment,
}

#[derive(Debug)]
struct DesiredSnapshot {
    desired: DesiredState,
    written_at: Moment,
}

/// The quorum of a Raft configuration with this many voters: 1 of 1, 2 of 2, 2 of 3, 3 of 4, 3 of 5.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl ClusterView {
    /// Creates the initial view, in which no peer has been polled.
    pub fn new(local: LocalServer) -> Self {
        // Raft's files alone do not prove that this server has been a cluster member, because dkron creates its Raft
        // database even if it never joins a cluster. So if the database exists, the wrapper's marker file
        // (`dkron-ha.json`) decides whether the disk counts as having Raft state.
        let disk = match &local.marker {
            _ if local.disk == DiskState::Empty => DiskState::Empty,
            Some(marker) if !marker.members.is_empty() => DiskState::HasRaftState,
            // This server was joining a cluster when it last ran. It may have become a member before the wrapper could
            // record that in `dkron-ha.json`, so the disk cannot count as empty.
            Some(marker) if !marker.peers_with_state.is_empty() => DiskState::Unknown,
            Some(_) => DiskState::Empty,
            None => DiskState::Unknown,
        };
        let marker = local.marker.clone().filter(|_| disk != DiskState::Empty).unwrap_or_else(|| Marker {
            owner: DiskOwner {
                namespace: local.namespace.clone(),
                cluster: local.cluster.clone(),
                ..DiskOwner::default()
            },
            ..Marker::default()
        });
        let mut view = Self {
            now: Now::default(),
            wrapper_started: None,
            disk,
            marker,
            local_dkron: None,
            local_serving: ConditionTimer::default(),
            raft: None,
            incompatible_leader: None,
            peers: BTreeMap::new(),
            desired: None,
            published_at: None,
            serf_members: BTreeMap::new(),
            local,
        };
        for name in view.local.peers.clone() {
            view.add_peer(&name.pod);
        }
        view
    }

    /// Whether the local disk has Raft state, or may have.
    pub fn has_raft_state(&self) -> bool {
        self.disk != DiskState::Empty
    }

    /// All other servers, reachable or not, in the order of their pod names.
    pub fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values()
    }

    /// The peers whose dkron API answers.
    pub fn serving_peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers().filter(|peer| peer.is_serving())
    }

    pub fn has_serving_peer(&self) -> bool {
        self.serving_peers().next().is_some()
    }

    /// The peer with this dkron node name, which is usually also its pod name.
    pub fn peer(&self, node: &Name) -> Option<&Peer> {
        let has_node_name = |peer: &&Peer| peer.node() == node;
        self.peers.get(node).filter(has_node_name).or_else(|| self.peers().find(has_node_name))
    }

    /// The leader according to the local dkron or, if that knows none, according to a peer.
    ///
    /// If several peers name a leader, a peer that is the leader itself takes precedence. A peer that names this server
    /// as the leader is ignored.
    pub fn leader(&self) -> Option<&Leader> {
        if let Some(leader) = self.local_dkron.as_ref().and_then(|dkron| dkron.leader.as_ref()) {
            return Some(leader);
        }
        self.peers()
            .filter_map(Peer::dkron)
            .filter(|dkron| dkron.leader.as_ref().is_some_and(|leader| leader.name != self.local.node))
            .max_by_key(|dkron| dkron.is_leader)
            .and_then(|dkron| dkron.leader.as_ref())
    }

    /// The leader's RPC address. Returns `None` unless the leader is verified to be at that IP, because an outdated IP
    /// may belong to another pod by now.
    pub fn leader_address(&self) -> Option<SocketAddr> {
        let leader = self.leader()?;
        let address: SocketAddr = leader.rpc_addr.parse().ok()?;
        let node = if self.is_leader() { &self.local.node } else { &leader.name };
        if self.advertised_address(node) == Some(address) {
            return self.current_address(node);
        }
        // A leader that does not report its ports may have others than this server.
        (self.current_ip(node) == Some(address.ip())).then_some(address)
    }

    /// The leader's HTTP address, at the IP of its [verified RPC address](Self::leader_address).
    pub fn leader_http_address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.leader_address()?.ip(), self.ports_of(&self.leader()?.name).http))
    }

    /// Whether the local dkron itself knows a leader. [`Self::leader`] also considers what the peers report.
    pub fn local_knows_leader(&self) -> bool {
        self.local_dkron.as_ref().is_some_and(|dkron| dkron.leader.is_some())
    }

    /// Whether the local dkron is the leader.
    pub fn is_leader(&self) -> bool {
        self.local_dkron.as_ref().is_some_and(|dkron| dkron.is_leader)
    }

    /// The gRPC and Raft address of the local dkron.
    pub fn local_address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.local.ip?, self.local.rpc_port))
    }

    /// The IP of the server named `node`: the pod IP if that is this server, and otherwise the IP at which that peer
    /// answered the latest poll.
    pub fn current_ip(&self, node: &Name) -> Option<IpAddr> {
        if *node == self.local.node { self.local.ip } else { self.peer(node)?.ip() }
    }

    /// The ports of the server named `node`. A peer that does not report them is assumed to have those of this server.
    pub fn ports_of(&self, node: &Name) -> DkronPorts {
        let reported = self.peer(node).and_then(|peer| peer.state()?.ports);
        reported.unwrap_or(DkronPorts { http: self.local.http_port, rpc: self.local.rpc_port })
    }

    /// The gRPC and Raft address of the server named `node`, at its [current IP](Self::current_ip).
    pub fn current_address(&self, node: &Name) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.current_ip(node)?, self.ports_of(node).rpc))
    }

    /// The RPC address that the server named `node` advertises, unless it is an unreachable peer.
    pub fn advertised_address(&self, node: &Name) -> Option<SocketAddr> {
        let advertised = if *node == self.local.node { self.local.advertised } else { self.peer(node)?.advertised() };
        advertised.or_else(|| self.current_address(node))
    }

    /// The IP at which the peers' Serf should list this server.
    fn advertised_ip(&self) -> Option<IpAddr> {
        self.local.advertised.map(|address| address.ip()).or(self.local.ip)
    }

    /// Whether the leader's Raft configuration lists this server.
    pub fn is_voter(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.from_leader && contains_server(&raft.servers, &self.local.node))
    }

    /// Whether this server is a voter and the local dkron knows the leader, which may be this server.
    pub fn is_active_voter(&self) -> bool {
        self.local_knows_leader() && self.is_voter()
    }

    /// Whether this is dkron 3 or older, whose Raft keeps dialing the addresses in its configuration.
    pub fn is_dkron_v3(&self) -> bool {
        self.local.dkron_version == DkronVersion::V3
    }

    /// If the local Raft state belongs to a different cluster, describes the mismatch for the error message DKHA-301.
    ///
    /// The state belongs to a different cluster if the marker file (`dkron-ha.json`) names another namespace or
    /// cluster, or if a peer has another cluster ID. While there is a leader, only the IDs of the peers that follow it
    /// are compared, so that a disk from another cluster keeps only its own pod from starting dkron.
    pub fn foreign_raft_state(&self) -> Option<Name> {
        if !self.has_raft_state() {
            return None;
        }
        let DiskOwner { namespace, cluster, cluster_id, .. } = &self.marker.owner;
        if *namespace != self.local.namespace || *cluster != self.local.cluster {
            return Some(format!("the volume belongs to cluster {namespace}/{cluster}").into());
        }
        let local_id = cluster_id.as_ref()?;
        let follows = |peer: &Peer, leader: &Leader| {
            peer.dkron().and_then(|dkron| dkron.leader.as_ref()).is_some_and(|followed| followed.name == leader.name)
        };
        let leader = self.leader();
        let peer = self
            .peers()
            .filter(|peer| leader.is_none_or(|leader| follows(peer, leader)))
            .find(|peer| peer.cluster_id().is_some_and(|id| id != local_id))?;
        Some(format!("{} is in a cluster that was bootstrapped separately", peer.name.pod).into())
    }
}
