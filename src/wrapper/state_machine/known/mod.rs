//! What is known: facts as they were told, and plain questions about them. Nothing is decided here.
//!
//! | module | about |
//! | --- | --- |
//! | `peer` | another server, and whether it is one |
//! | `kubernetes` | who is wanted, and who is gone for good |
//! | `gossip` | who sees whom, and where |

mod gossip;
mod kubernetes;
mod peer;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::input::{DkronView, Generation, Marker, Me};
use crate::common::moment::{Moment, Now, Since};
use crate::common::protocol::desired::Desired;
use crate::common::protocol::state::{Disk, Leader, Member, Name, Owner, Server, lists};

pub use peer::{Peer, ordinal};

/// What one server knows.
#[derive(Debug)]
pub struct Known {
    /// What time it is.
    pub now: Now,
    /// When this life began.
    pub begun: Option<Moment>,
    /// What never changes.
    pub me: Me,
    /// The other servers that there are, or are to be, by the names of their pods.
    pub peers: BTreeMap<Name, Peer>,
    /// What the own disk holds.
    pub disk: Disk,
    /// What is written beside it.
    pub marker: Marker,
    /// The own disk has every committed entry: nobody can have led without this server since it last followed.
    pub is_complete: bool,
    /// Raft itself has told its members in this life: the marker may lack the last change.
    pub is_read: bool,
    /// The own dkron, while it serves.
    pub own: Option<DkronView>,
    /// Since when it does.
    serves: Since,
    /// The raft configuration, since dkron was started.
    pub raft: Option<Reading>,
    /// The leader whose services the own dkron does not know.
    pub deaf_to: Option<Name>,
    /// The last word of Kubernetes, and when it was written.
    desired: Option<(Desired, Moment)>,
    /// When the first was heard.
    heard_since: Option<Moment>,
    /// How the own dkron shows the others, and since when.
    members: BTreeMap<Name, (Member, Moment)>,
}

/// A raft configuration as it was read last.
#[derive(Debug)]
pub struct Reading {
    /// Its servers.
    pub servers: Vec<Server>,
    /// When.
    pub at: Moment,
    /// The leader told it, not the own dkron beside no leader.
    pub of_leader: bool,
    /// Raft there hears a leader, whatever gossip shows.
    pub follows: bool,
}

impl Known {
    /// What is known at the beginning.
    pub fn new(me: Me) -> Self {
        // A marker without members lies beside a raft that never had any.
        let disk = match &me.marker {
            _ if me.disk == Disk::Empty => Disk::Empty,
            Some(marker) if !marker.members.is_empty() => Disk::State,
            // It joined others, and may have become a member since.
            Some(marker) if !marker.elsewhere.is_empty() => Disk::Unknown,
            Some(_) => Disk::Empty,
            None => Disk::Unknown,
        };
        let (namespace, cluster) = (me.namespace.clone(), me.cluster.clone());
        let nothing = || Marker { owner: Owner { namespace, cluster, ..Owner::default() }, ..Marker::default() };
        let marker = me.marker.clone().filter(|_| disk != Disk::Empty).unwrap_or_else(nothing);
        let mut known = Self {
            now: Now::default(),
            begun: None,
            disk,
            is_complete: marker.complete,
            marker,
            is_read: false,
            own: None,
            serves: Since::default(),
            raft: None,
            deaf_to: None,
            peers: BTreeMap::new(),
            desired: None,
            heard_since: None,
            members: BTreeMap::new(),
            me,
        };
        for name in known.me.peers.clone() {
            known.meet(&name.pod);
        }
        known
    }

    /// Whether the own disk still has everything: it does while this server follows, and for as long as the others cannot have elected
    /// somebody behind its back.
    pub fn compare(&mut self) {
        let unheard = |peer: &&Peer| peer.seen.is_none() && !peer.said_goodbye;
        let members = &self.marker.members;
        let unheard = self.others().filter(|peer| lists(members, peer.node())).filter(unheard).count();
        let could_elect = self.own.is_some() && unheard > members.len() / 2;
        self.is_complete = self.follows() || self.is_complete && self.leader().is_none() && !could_elect;
    }

    /// The other servers.
    pub fn others(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values()
    }

    /// The other servers whose dkron serves, and what it shows.
    pub fn serving(&self) -> impl Iterator<Item = (&Peer, &DkronView)> {
        self.others().filter_map(|peer| Some((peer, peer.dkron()?)))
    }

    /// The server with this node name.
    pub fn peer(&self, node: &Name) -> Option<&Peer> {
        let is = |peer: &&Peer| peer.node() == node;
        self.peers.get(node).filter(is).or_else(|| self.others().find(is))
    }

    /// The leader that the own dkron names, or who serves beside it.
    pub fn leader(&self) -> Option<&Leader> {
        let own = self.own.as_ref().and_then(|own| own.leader.as_ref());
        let told = || self.serving().filter_map(|(_, dkron)| Some((dkron.leads, dkron.leader.as_ref()?)));
        let others = || told().filter(|(_, leader)| leader.name != self.me.node).max_by_key(|(leads, _)| *leads);
        own.or_else(|| others().map(|(_, leader)| leader))
    }

    /// Where the leader answers, if that is surely the leader: it was seen there, or is this server.
    pub fn leader_address(&self) -> Option<SocketAddr> {
        let leader = self.leader()?;
        let address: SocketAddr = leader.rpc_addr.parse().ok()?;
        let there = if self.leads() { self.me.ip } else { self.place(&leader.name) };
        (there == Some(address.ip())).then_some(address)
    }

    /// The own dkron names a leader.
    pub fn hears_leader(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.leader.is_some())
    }

    /// The own dkron leads.
    pub fn leads(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.leads)
    }

    /// Where the own dkron tells its raft configuration.
    pub fn own_address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.me.ip?, self.me.rpc_port))
    }

    /// Where a server is at present.
    pub fn place(&self, node: &Name) -> Option<IpAddr> {
        if *node == self.me.node { self.me.ip } else { Some(self.peer(node)?.seen.as_ref()?.ip) }
    }

    /// The leader lists this server.
    pub fn is_voter(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.of_leader && lists(&raft.servers, &self.me.node))
    }

    /// It does, and the own dkron hears it.
    pub fn follows(&self) -> bool {
        self.hears_leader() && self.is_voter()
    }

    /// dkron 3: raft keeps the addresses of its configuration.
    pub fn is_three(&self) -> bool {
        self.me.generation == Generation::Three
    }

    /// The cluster that the own disk holds, where it is not the one of this set that the others have: another namespace's or name's, or
    /// one that was bootstrapped at another time.
    pub fn disk_of_another(&self) -> Option<Name> {
        let Owner { namespace, cluster, cluster_id, .. } = &self.marker.owner;
        if self.disk == Disk::Empty {
            return None;
        }
        if (namespace, cluster) != (&self.me.namespace, &self.me.cluster) {
            return Some(format!("{namespace}/{cluster}").into());
        }
        let leader = self.leader().map(|leader| &leader.name);
        let follows = |peer: &&Peer| {
            leader.is_none()
                || peer.dkron().is_some_and(|dkron| dkron.leader.as_ref().map(|leader| &leader.name) == leader)
        };
        let other = |peer: &&Peer| peer.cluster_id().is_some_and(|id| cluster_id.as_ref().is_some_and(|own| own != id));
        let other = self.others().filter(follows).find(other)?;
        Some(format!("{} has one that was bootstrapped at another time", other.name.pod).into())
    }
}
