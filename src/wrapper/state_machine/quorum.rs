//! Majorities: who may go without taking one away, and who has to vote to make one.

use super::known::{Known, Peer};
use super::times;
use crate::common::protocol::state::{Phase, lists};

/// What going would mean for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Going {
    /// That is not known yet.
    Unknown,
    /// So many stay, and so many have to.
    Harms(usize, usize),
    /// Nothing, if the leader takes this server out first.
    Removed,
    /// Nothing.
    Fine,
}

impl Known {
    /// Who stays if this server goes: voters of the leader's configuration that follow it, and do not go before this one.
    pub fn staying(&self) -> impl Iterator<Item = &Peer> {
        let servers = self.raft.iter().flat_map(|raft| &raft.servers);
        let stays = |peer: &&Peer| {
            let follows = peer.dkron().is_some_and(|dkron| dkron.leader.is_some());
            // Of several who hold, the highest goes first.
            let after_me = peer.phase() == Some(Phase::Holding) && self.is_before_me(peer);
            follows && self.is_alive(peer) && (!self.goes(peer) || after_me)
        };
        servers.filter_map(|server| self.peer(&server.id)).filter(stays)
    }

    /// What it would mean for the others if this server went now. Whom the leader took up while it left, that one `needs`.
    pub fn going(&self, needs_me: bool) -> Going {
        let fresh = times::READ + times::HURRY;
        let Some(raft) = self.raft.as_ref().filter(|raft| self.now.at.since(raft.at) < fresh) else {
            return Going::Unknown;
        };
        if !raft.of_leader && needs_me {
            return Going::Harms(0, 1);
        }
        if !raft.of_leader {
            // Nobody leads: who has a vote, by anybody's word, is needed.
            let told = self.others().filter_map(Peer::configuration).chain([&*raft.servers]);
            let needs = told.filter(|servers| lists(servers, &self.me.node)).map(<[_]>::len).max();
            return needs.map_or(Going::Fine, |voters| Going::Harms(0, voters / 2 + 1));
        }
        let wanted = self.peers.keys().chain([&self.me.pod]).filter(|pod| self.is_wanted(pod)).count();
        let wanted_stay = self.staying().filter(|peer| self.is_wanted(&peer.name.pod)).count();
        if wanted_stay * 2 < wanted {
            return Going::Harms(wanted_stay, wanted.div_ceil(2));
        }
        let (voters, stay) = (raft.servers.len(), self.staying().count());
        // Raft of dkron 3 would go on to look for this server where it was.
        if !lists(&raft.servers, &self.me.node) || stay > voters / 2 && !self.is_three() {
            return Going::Fine;
        }
        if stay > (voters - 1) / 2 { Going::Removed } else { Going::Harms(stay, voters / 2 + 1) }
    }

    /// Most members run without this one, of those that `count`.
    pub fn most_run(&self, count: impl Fn(&Peer) -> bool) -> bool {
        let members = &self.marker.members;
        self.serving().filter(|(peer, _)| lists(members, peer.node()) && count(peer)).count() > members.len() / 2
    }

    /// Most members of the cluster serve on without this one. Who is no member has no vote that they could lose.
    pub fn most_serve(&self) -> bool {
        // Of two that are about to be restarted one gives way.
        let stays = |peer: &Peer| !matches!(peer.phase(), Some(Phase::Holding | Phase::Leaving));
        !lists(&self.marker.members, &self.me.node) || self.most_run(stays)
    }

    /// One server is restarted at a time, the highest first.
    pub fn is_another_restarted(&self) -> bool {
        self.others().any(|peer| match peer.phase() {
            Some(Phase::Starting) => true,
            Some(Phase::Going) => !self.is_before_me(peer),
            _ => false,
        })
    }

    /// Those who hold the cluster run and are too few to elect, and this server is one of as many empty ones as are missing. An empty
    /// raft votes for anybody, so never more of them.
    pub fn needs_my_vote(&self) -> bool {
        // dkron of a released wrapper looks for others before it serves, for ever.
        let runs = |peer: &&Peer| peer.dkron().is_some() || peer.phase() == Some(Phase::Starting);
        let is_missing = |raft: &[_]| {
            let members = || self.others().filter(|peer| lists(raft, peer.node()));
            // Who holds it and is still to start may have the newest log.
            let complete = members().all(|peer| !peer.holds() || runs(&peer));
            let votes = members().filter(runs).count();
            let before = members().filter(|peer| peer.waits_empty() && self.is_before_me(peer)).count();
            complete && lists(raft, &self.me.node) && votes + before < raft.len() / 2 + 1
        };
        let mut wanted = self.others().filter(|peer| self.is_wanted(&peer.name.pod));
        wanted.all(|peer| peer.seen.is_some())
            && self.others().filter(runs).filter_map(Peer::configuration).any(is_missing)
    }
}
