//! Serf membership: how the local dkron sees the peers, and how the peers see this server.

use std::mem;
use std::net::IpAddr;

use super::{ClusterView, Peer, TrackedMember, ordinal};
use crate::common::moment::{Moment, millis};
use crate::common::protocol::state::{MemberStatus, Name, Phase, SerfMember};
use crate::wrapper::server::input::DkronView;
use crate::wrapper::server::times;

impl ClusterView {
    /// Records the result of a poll of the local dkron. `None` means that its HTTP API did not answer.
    pub fn record_local_poll(&mut self, mut dkron: Option<DkronView>) {
        if let Some(DkronView { leader, members, .. }) = &mut dkron {
            leader.take_if(|leader| members.iter().any(|member| member.name == leader.name && self.is_leaving(member)));
        }
        let now = self.now.at;
        let previous = mem::take(&mut self.serf_members);
        for member in dkron.iter().flat_map(|dkron| &dkron.members) {
            let unchanged = previous.get(&member.name).filter(|tracked| tracked.member == *member);
            let since = unchanged.map_or(now, |tracked| tracked.since);
            self.serf_members.insert(member.name.clone(), TrackedMember { member: member.clone(), since });
        }
        self.local_serving.track(dkron.is_some(), now);
        self.local_dkron = dkron;
    }

    /// Whether a member is leaving the cluster.
    ///
    /// Serf's word is not enough. Its logical clock starts again after a restart of all servers, while the agents still
    /// know who left before. Such an old leave can then mark a running server as leaving, on some members and for good.
    fn is_leaving(&self, member: &SerfMember) -> bool {
        member.status == MemberStatus::Leaving && !self.peer(&member.name).is_some_and(Peer::is_participating)
    }

    /// The servers in the local Serf member list, each with the time since its entry last changed.
    pub fn serf_members(&self, now: Moment) -> Vec<SerfMember> {
        let pod_ip = |member: &SerfMember| {
            let ip = self.current_ip(&member.name).filter(|ip| *ip != member.ip)?;
            (self.advertised_address(&member.name)?.ip() == member.ip).then_some(ip)
        };
        self.serf_members
            .values()
            .map(|tracked| SerfMember {
                seen_for: Some(millis(now.since(tracked.since))),
                pod_ip: pod_ip(&tracked.member),
                ..tracked.member.clone()
            })
            .collect()
    }

    pub(super) fn is_alive_in_local_serf(&self, node: &Name) -> bool {
        self.serf_members.get(node).is_some_and(|tracked| tracked.member.status == MemberStatus::Alive)
    }

    /// Of the peers that are alive in Serf and not stopping, since when the oldest has had its address.
    pub fn oldest_remaining_peer(&self) -> Option<Moment> {
        let remains = |tracked: &&TrackedMember| {
            tracked.member.status == MemberStatus::Alive
                && self.peer(&tracked.member.name).is_some_and(|peer| !self.is_stopping(peer))
        };
        self.serf_members.values().filter(remains).map(|tracked| tracked.since).min()
    }

    /// Whether the local dkron has left Serf, and has had the time to tell the other members.
    pub fn has_gossiped_leave(&self) -> bool {
        self.serf_members.get(&self.local.node).is_some_and(|tracked| {
            tracked.member.status == MemberStatus::Left && self.now.at.since(tracked.since) >= times::LEAVE_GOSSIP_TIME
        })
    }

    /// Whether the Raft configuration lists exactly the servers that are alive in Serf, so that the leader has no
    /// server to add or remove.
    pub fn is_raft_in_sync_with_serf(&self) -> bool {
        let Some(raft) = &self.raft else { return false };
        let alive = self.serf_members.values().filter(|tracked| tracked.member.status == MemberStatus::Alive).count();
        raft.servers.len() == alive && raft.servers.iter().all(|server| self.is_alive_in_local_serf(&server.id))
    }

    /// Whether Raft and Serf agree, and every peer was serving and knew the same leader when it last answered.
    pub fn is_settled(&self) -> bool {
        let follows_leader = |peer: &Peer| peer.dkron().is_some_and(|dkron| dkron.leader.as_ref() == self.leader());
        self.is_raft_in_sync_with_serf()
            && self.peers().all(|peer| peer.phase() == Some(Phase::Serving) && follows_leader(peer))
    }

    /// Returns the IP for which a peer's Serf still reserves this server's node name, if that is not this server's
    /// current IP.
    ///
    /// That is the case after a pod was replaced without leaving Serf. A dkron that joins before the name is released
    /// can lose Serf's name conflict resolution, and then keeps running without Serf.
    pub fn name_conflict(&self) -> Option<IpAddr> {
        let now = self.now.at;
        let local_ip = self.contestable_ip()?;
        let reserves_name = |entry: &&TrackedMember| match entry.member.status {
            MemberStatus::Alive | MemberStatus::Leaving => true,
            MemberStatus::Failed => now.since(entry.since) < times::NAME_RELEASE_DELAY,
            MemberStatus::Left | MemberStatus::Unknown => false,
        };
        self.peers()
            .filter_map(|peer| peer.our_serf_entry.as_ref())
            .filter(reserves_name)
            .map(|entry| entry.member.ip)
            .find(|ip| *ip != local_ip)
    }

    /// Returns the server that had this pod's IP before, if a peer's Serf has not yet noticed that it is gone. dkron would
    /// learn that entry when it joins, dial itself in place of that server, and count its own vote twice.
    /// A peer's Raft configuration can also [still have that server](Self::mistaken_for).
    pub fn address_conflict(&self) -> Option<&Name> {
        let local_ip = self.contestable_ip()?;
        let mut members = self.peers().filter_map(Peer::dkron).flat_map(|dkron| &dkron.members);
        let is_listed = |member: &SerfMember| matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving);
        // Servers can share the IP of a load balancer or a node.
        let has_other_port = |member: &SerfMember| {
            let other = self.peer(&member.name).and_then(Peer::advertised);
            other.is_some_and(|other| other.ip() == local_ip && Some(other) != self.local.advertised)
        };
        let listed =
            members.find(|it| it.ip == local_ip && it.name != self.local.node && is_listed(it) && !has_other_port(it));
        listed.map(|it| &it.name).or_else(|| self.mistaken_for())
    }

    /// This server's IP, for as long as the wrapper still waits for the peers' Serf to resolve a conflict.
    fn contestable_ip(&self) -> Option<IpAddr> {
        let waited = self.now.at.since(self.wrapper_started.unwrap_or(self.now.at));
        self.advertised_ip().filter(|_| waited < times::NAME_CONFLICT_TIMEOUT)
    }

    /// Whether the other servers do not see this server as alive in Serf.
    ///
    /// One server's Serf member list is the reference for that: the leader's or, without a leader, that of the server
    /// with the lowest ordinal among those whose dkron API answers. If the reference would be this server, or a leader
    /// whose API does not answer, the result is true only if some peers' APIs answer and none of those peers sees this
    /// server.
    pub fn is_unseen(&self) -> bool {
        let reference_peer = match self.leader() {
            Some(leader) => self.peer(&leader.name).filter(|peer| peer.is_serving()),
            None => self
                .serving_peers()
                .min_by_key(|peer| ordinal(&peer.name.pod))
                .filter(|peer| self.has_lower_ordinal(peer)),
        };
        match reference_peer {
            Some(peer) => self.status_at(peer) != Some(MemberStatus::Alive),
            None => self.has_serving_peer() && !self.is_seen_by_any_peer(),
        }
    }

    /// Whether a server leads, and every serving peer has reason to count itself as [unseen](Self::is_unseen).
    pub fn are_peers_unseen(&self) -> bool {
        let views = || self.peers().filter_map(Peer::dkron).chain(&self.local_dkron);
        let is_seen = |peer: &Peer| {
            let leads = peer.dkron().is_some_and(|dkron| dkron.is_leader);
            views().any(|view| view.is_leader != leads && sees_alive(view, peer))
        };
        views().any(|view| view.is_leader) && !self.serving_peers().any(is_seen)
    }

    /// Whether the other servers check this server's Serf member list to learn if they are missing from Serf (see
    /// [`Self::is_unseen`]). They do if this server is the leader or, without a leader, if no peer with a lower ordinal
    /// has a dkron API that answers.
    pub fn is_reference_server(&self) -> bool {
        match self.leader() {
            Some(leader) => leader.name == self.local.node,
            None => !self.serving_peers().any(|peer| self.has_lower_ordinal(peer)),
        }
    }

    /// Whether some peer gossips with this server. A running server that is listed as leaving has only an old leave
    /// (see [`Self::is_leaving`]).
    pub fn is_seen_by_any_peer(&self) -> bool {
        self.serving_peers()
            .any(|peer| matches!(self.status_at(peer), Some(MemberStatus::Alive | MemberStatus::Leaving)))
    }

    /// The IP of the leader, if that is another server, and would choose this one for a run.
    pub fn leader_that_sends_runs(&self) -> Option<IpAddr> {
        self.peer(&self.leader()?.name).filter(|leader| self.status_at(leader) == Some(MemberStatus::Alive))?.ip()
    }

    /// The status of this server in the peer's Serf, if that lists it at its current IP.
    fn status_at(&self, peer: &Peer) -> Option<MemberStatus> {
        let member = &peer.our_serf_entry.as_ref()?.member;
        self.advertised_ip().is_none_or(|ip| ip == member.ip).then_some(member.status)
    }

    /// Whether both the local dkron and the leader see the peer as alive at its current IP.
    ///
    /// The leader's Serf member list is only consulted if the leader is neither this server nor that peer.
    pub fn is_peer_alive(&self, peer: &Peer) -> bool {
        let leader = self.leader().and_then(|leader| self.peer(&leader.name)).filter(|leader| leader.name != peer.name);
        let leader_agrees = leader.is_none_or(|leader| leader.dkron().is_some_and(|dkron| sees_alive(dkron, peer)));
        leader_agrees && self.local_dkron.as_ref().is_some_and(|dkron| sees_alive(dkron, peer))
    }
}

/// Whether the Serf member list of `dkron` shows the peer as alive at the IP that the peer advertises. The status
/// `leaving` counts too if the peer's wrapper contradicts it (see [`ClusterView::is_leaving`]).
fn sees_alive(dkron: &DkronView, peer: &Peer) -> bool {
    dkron.members.iter().any(|member| {
        let is_alive =
            member.status == MemberStatus::Alive || (member.status == MemberStatus::Leaving && peer.is_participating());
        member.name == *peer.node() && is_alive && Some(member.ip) == peer.advertised_ip()
    })
}
