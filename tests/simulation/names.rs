//! How the simulation numbers StatefulSets, pods and IP addresses, and the names that belong to those numbers.
//!
//! There are two StatefulSets. The *main* set (index 0) is the one under test. The optional *neighbour* set (index 1)
//! is in another namespace, but has the same pod names and shares the pool of IP addresses. It tests that a wrapper
//! does not mistake another cluster's server for its peer.
//!
//! - An **ordinal** is the position of a pod within its StatefulSet. It always counts from zero, even if the pod names
//!   start at a higher number. It also stands for the server's Serf name and Raft ID.
//! - A **slot** identifies a pod position across both StatefulSets. In the main set it equals the ordinal.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use dkron_ha::common::names::port;
use dkron_ha::common::protocol::state::Name;

/// The index of the StatefulSet under test.
pub const MAIN_SET: usize = 0;
/// The largest number of replicas that the StatefulSet under test can be scaled to.
pub const MAX_REPLICAS: usize = 7;
pub const NEIGHBOUR_REPLICAS: usize = 3;
pub const SLOT_COUNT: usize = MAX_REPLICAS + NEIGHBOUR_REPLICAS;
/// The number of IP addresses in the simulated pod network. Address 0 is never assigned, and means "no address".
pub const ADDRESS_COUNT: usize = 80;

/// An index that identifies a pod, whether or not it currently exists. The pods of the StatefulSet under test come
/// first, followed by those of a second StatefulSet in another namespace.
pub type Slot = usize;
/// The last octet of a pod's IP address.
pub type Ip = u8;
/// A set of pods as a bit mask, with one bit for each `Slot` (pod index) or for each ordinal.
pub type Mask = u16;

/// Returns the mask that contains only `slot`.
pub const fn bit(slot: usize) -> Mask {
    1 << slot
}

pub fn slots_in(mask: Mask) -> impl Iterator<Item = Slot> {
    (0..Mask::BITS as usize).filter(move |slot| mask & bit(*slot) != 0)
}

/// Returns the index of the StatefulSet that the pod `slot` belongs to.
pub const fn set_of(slot: Slot) -> usize {
    if slot < MAX_REPLICAS { 0 } else { 1 }
}

/// Returns the zero-based position of the pod `slot` within its StatefulSet.
pub const fn ordinal_of(slot: Slot) -> usize {
    if slot < MAX_REPLICAS { slot } else { slot - MAX_REPLICAS }
}

pub const fn slot_of(set: usize, ordinal: usize) -> Slot {
    if set == MAIN_SET { ordinal } else { MAX_REPLICAS + ordinal }
}

pub fn ip_addr(ip: Ip) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 77, 0, ip))
}

/// The inverse of [`ip_addr`]. Returns `None` for an address outside the pod network.
pub fn pod_ip(address: IpAddr) -> Option<Ip> {
    match address {
        IpAddr::V4(v4) if v4.octets()[..3] == [10, 77, 0] => Some(v4.octets()[3]),
        _ => None,
    }
}

/// Returns the address of dkron's gRPC API and of Raft.
pub fn rpc_addr(ip: Ip) -> SocketAddr {
    SocketAddr::new(ip_addr(ip), port::DKRON_RPC)
}

/// Strings that are formatted once per run. Formatting them on demand would cost more than the rest of the simulation.
#[derive(Debug)]
pub struct Names {
    /// Pod names, which are also dkron's node names, indexed by ordinal.
    pub nodes: Vec<Name>,
    /// The pods' DNS names, indexed by `Slot`.
    pub hosts: Vec<Name>,
    /// For each pod IP, the `IP:PORT` string of dkron's gRPC and Raft port. Indexed by [`Ip`].
    pub rpc_addrs: Vec<Name>,
    /// The namespace of each StatefulSet.
    pub namespaces: [Name; 2],
    /// The dkron cluster's name. The StatefulSet under test and its namesake in another namespace use the same one.
    pub cluster: Name,
    /// The error message of every failed request.
    pub error: Name,
    /// The UIDs of StatefulSets and pods, indexed by their number.
    pub uids: Vec<Name>,
}

impl Names {
    /// Formats all names for one simulation run. `first_ordinal` is the number in the name of each StatefulSet's first
    /// pod.
    pub fn new(first_ordinal: usize) -> Self {
        let namespaces: [Name; 2] = ["green".into(), "blue".into()];
        let host = |slot: Slot| {
            let number = first_ordinal + ordinal_of(slot);
            format!("dkron-{number}.dkron.{}.svc.cluster.local.", namespaces[set_of(slot)]).into()
        };
        Self {
            nodes: (0..MAX_REPLICAS).map(|ordinal| format!("dkron-{}", first_ordinal + ordinal).into()).collect(),
            hosts: (0..SLOT_COUNT).map(host).collect(),
            rpc_addrs: (0..ADDRESS_COUNT).map(|ip| rpc_addr(ip as Ip).to_string().into()).collect(),
            namespaces,
            cluster: "dkron".into(),
            error: "failed".into(),
            uids: Vec::new(),
        }
    }

    /// Returns `uid` as a string, and extends [`Self::uids`] up to it if necessary.
    pub fn uid(&mut self, uid: u32) -> Name {
        while self.uids.len() <= uid as usize {
            self.uids.push(format!("uid-{}", self.uids.len()).into());
        }
        self.uids[uid as usize].clone()
    }

    /// Returns the ordinal of the pod or dkron node called `name`.
    pub fn find_ordinal(&self, name: &Name) -> Option<usize> {
        self.nodes.iter().position(|node| Arc::ptr_eq(node, name) || node == name)
    }
}
