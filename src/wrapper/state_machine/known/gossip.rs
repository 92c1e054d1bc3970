//! Who sees whom, and where: what serf of the own dkron shows, and that of the others.

use std::net::IpAddr;

use super::{Known, Peer, Reading, ordinal};
use crate::common::moment::{Moment, millis};
use crate::common::protocol::state::{Member, Name, Status};
use crate::wrapper::state_machine::input::DkronView;
use crate::wrapper::state_machine::times;

impl Known {
    /// The own dkron was looked at.
    pub fn look_at_own(&mut self, view: Option<DkronView>) {
        let now = self.now.at;
        let before = std::mem::take(&mut self.members);
        for member in view.iter().flat_map(|view| &view.members) {
            let since =
                before.get(&member.name).filter(|(before, _)| before == member).map_or(now, |(_, since)| *since);
            self.members.insert(member.name.clone(), (member.clone(), since));
        }
        self.serves.track(view.is_some(), now);
        self.own = view;
    }

    /// The members of the own dkron, and for how long each is shown so.
    pub fn members(&self, now: Moment) -> Vec<Member> {
        let told =
            |(member, since): &(Member, Moment)| Member { seen_for: Some(millis(now.since(*since))), ..member.clone() };
        self.members.values().map(told).collect()
    }

    /// Raft lists those that the own dkron shows alive, and nobody else: no change is to be expected.
    pub fn is_raft_settled(&self) -> bool {
        let is_alive = |(member, _): &(Member, Moment)| member.status == Status::Alive;
        let alive = self.members.values().filter(|member| is_alive(member)).count();
        let is_listed = |node: &Name| self.members.get(node).is_some_and(is_alive);
        let listed = |raft: &Reading| raft.servers.iter().all(|server| is_listed(&server.id));
        self.raft.as_ref().is_some_and(|raft| raft.servers.len() == alive && listed(raft))
    }

    /// Where those who serve show the own name, if that keeps it from being used here.
    pub fn name_taken(&self) -> Option<IpAddr> {
        let shown = self.others().filter_map(|peer| peer.shows_me.as_ref());
        let mut taken = shown.filter(|(shown, since)| match shown.status {
            Status::Alive | Status::Leaving => true,
            Status::Failed => self.now.at.since(*since) < times::NAME,
            Status::Left | Status::Unknown => false,
        });
        let taken = taken.find_map(|(shown, _)| self.me.ip.filter(|ip| *ip != shown.ip).map(|_| shown.ip));
        taken.filter(|_| self.begun.is_none_or(|begun| self.now.at.since(begun) < times::NAME_AT_MOST))
    }

    /// The leader, or without one the lowest server that serves, does not show this server alive where it is; or nobody does.
    pub fn is_unseen(&self) -> bool {
        let lowest = || self.serving().map(|(peer, _)| peer).min_by_key(|peer| ordinal(&peer.name.pod));
        let judge = match self.leader() {
            Some(leader) => self.peer(&leader.name).filter(|peer| peer.dkron().is_some()),
            None => lowest().filter(|peer| self.is_before_me(peer)),
        };
        let nobody = || self.serving().next().is_some() && !self.is_seen();
        judge.map_or_else(nobody, |judge| !self.is_shown_by(judge))
    }

    /// Somebody shows this server alive where it is.
    pub fn is_seen(&self) -> bool {
        self.serving().any(|(peer, _)| self.is_shown_by(peer))
    }

    fn is_shown_by(&self, peer: &Peer) -> bool {
        let here = |member: &Member| member.status == Status::Alive && self.me.ip.is_none_or(|ip| ip == member.ip);
        peer.shows_me.as_ref().is_some_and(|(member, _)| here(member))
    }

    /// The own dkron and the leader's show this other server alive where it is.
    pub fn is_alive(&self, peer: &Peer) -> bool {
        let leader = self.leader().and_then(|leader| self.peer(&leader.name)).filter(|leader| leader.name != peer.name);
        let by_leader = leader.is_none_or(|leader| leader.dkron().is_some_and(|dkron| shows(dkron, peer)));
        by_leader && self.own.as_ref().is_some_and(|own| shows(own, peer))
    }

    /// This server leads, or is the lowest that serves where nobody does.
    pub fn is_looked_to(&self) -> bool {
        match self.leader() {
            Some(leader) => leader.name == self.me.node,
            None => !self.serving().any(|(peer, _)| self.is_before_me(peer)),
        }
    }
}

fn shows(dkron: &DkronView, peer: &Peer) -> bool {
    let ip = peer.seen.as_ref().map(|seen| seen.ip);
    let here = |member: &Member| member.status == Status::Alive && Some(member.ip) == ip;
    dkron.members.iter().any(|member| member.name == *peer.node() && here(member))
}
