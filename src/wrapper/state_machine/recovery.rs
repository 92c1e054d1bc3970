//! Where raft can never find a majority again: the members that stay write `peers.json` with themselves. Members may be gone for good,
//! and raft of dkron 3 looks for them where they were.

use std::net::SocketAddr;

use super::known::{Known, Peer};
use crate::common::protocol::state::{Name, Phase, Server, lists};

impl Known {
    /// dkron 3 has this server at another address.
    pub fn has_moved(&self) -> bool {
        let own = self.marker.members.iter().find(|server| server.id == self.me.node);
        self.is_three() && !own.is_some_and(|own| self.is_there(own))
    }

    /// A server is at the address that raft has.
    fn is_there(&self, server: &Server) -> bool {
        server.address.parse().is_ok_and(|at: SocketAddr| Some(at.ip()) == self.place(&server.id))
    }

    /// Those of a configuration who may come back.
    fn may_return<'a>(&'a self, servers: &'a [Server]) -> impl Iterator<Item = &'a Server> {
        servers.iter().filter(|server| server.id == self.me.node || !self.is_gone(&server.id))
    }

    /// Raft can never find a majority.
    pub fn is_stranded(&self) -> bool {
        let members = &self.marker.members;
        let votes = |server: &&Server| {
            let empty = self.peer(&server.id).is_some_and(Peer::waits_empty);
            !self.is_three() || !empty && self.is_there(server)
        };
        (self.is_read || self.all_agree())
            && !members.is_empty()
            && self.may_return(members).filter(votes).count() <= members.len() / 2
    }

    /// All servers are there, and those who hold the cluster name the same members, all of them: nobody can lack the last change.
    pub fn all_agree(&self) -> bool {
        let members = &self.marker.members;
        let same =
            |raft: &[Server]| raft.len() == members.len() && raft.iter().all(|server| lists(members, &server.id));
        let agrees = |peer: &Peer| peer.waits_empty() || peer.holds() && peer.configuration().is_some_and(same);
        self.others().all(|peer| lists(members, peer.node()) && agrees(peer)) && members.len() == self.peers.len() + 1
    }

    /// The members that may come back and of which all who hold the cluster know, with their present addresses.
    pub fn those_who_stay(&self) -> Vec<Server> {
        let told: Vec<_> = self.others().filter(|peer| peer.holds()).filter_map(Peer::configuration).collect();
        let all_know = |server: &&Server| told.iter().all(|raft| lists(raft, &server.id));
        let at_present = |server: &Server| {
            let address = self.place(&server.id).map(|ip| SocketAddr::new(ip, self.me.rpc_port).to_string().into());
            Server { address: address.unwrap_or_else(|| server.address.clone()), ..server.clone() }
        };
        self.may_return(&self.marker.members).filter(all_know).map(at_present).collect()
    }

    /// All who may come back are there, and agree. Configurations differ by one change at most.
    pub fn can_recover(&self) -> bool {
        let stay = self.those_who_stay();
        let differs_little = |raft: &[Server]| self.may_return(raft).count() <= stay.len() + 1;
        let agrees = |peer: &Peer| {
            let Some(raft) = peer.configuration().filter(|_| peer.holds()) else { return peer.waits_empty() };
            // Who runs already has done so with most of the present addresses.
            let same = || raft.iter().filter(|server| stay.contains(server)).count();
            if peer.phase() == Some(Phase::Waiting) { differs_little(raft) } else { same() > stay.len() / 2 }
        };
        let others = || stay.iter().filter(|server| server.id != self.me.node).map(|server| self.peer(&server.id));
        let hold = others().flatten().filter(|peer| peer.holds()).count() + 1;
        self.has_everything(&stay)
            && lists(&stay, &self.me.node)
            && differs_little(&self.marker.members)
            && others().all(|peer| peer.is_some_and(agrees))
            && hold > stay.len() / 2
    }

    /// Nobody who is gone for good can have had what those who stay lack.
    fn has_everything(&self, stay: &[Server]) -> bool {
        let complete = |id: &Name| self.peer(id).and_then(Peer::state).is_some_and(|state| state.complete);
        let members = &self.marker.members;
        self.is_complete
            || self.may_return(members).count() == members.len()
            || stay.iter().any(|server| complete(&server.id))
    }
}
