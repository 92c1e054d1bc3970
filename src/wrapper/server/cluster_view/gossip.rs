//! Serf membership: how the local dkron sees the peers, and how the peers see this server.
//!
//! Serf is dkron's gossip protocol. Every dkron keeps its own list of the members, each with a node name, an IP and a
//! status such as alive or failed. The lists can disagree, so this module compares the local one with those of the
//! peers. That answers three questions:
//!
//! - Before dkron starts: does a peer still list this server's name at another IP, or its IP under another name?
//! - While dkron runs: is this server *unseen*, which means that the others do not list it as alive?
//! - Before dkron stops: which peers are alive, and has the news of this server's leave had time to spread?

use std::mem;
use std::net::IpAddr;

use super::{ClusterView, Peer, TrackedMember, ordinal};
use crate::common::moment::{Moment, millis};
use crate::common::protocol::state::{MemberStatus, Name, Phase, SerfMember};
use crate::wrapper::server::input::DkronView;
use crate::wrapper::server::times;

impl ClusterView {
    /// Records the result of a poll of the local dkron. `None` means that its HTTP API did not answer.
    ///
    /// If dkron names a leader that [is leaving](Self::is_leaving), the poll is recorded as if it had named none.
    pub fn record_local_poll(&mut self, mut dkron: Option<DkronView>) {
        if let Some(dkron) = &mut dkron
            && self.names_leaving_leader(dkron)
        {
            dkron.leader = None;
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

    /// Whether the leader that `dkron` names is leaving the cluster, so that this server cannot rely on it.
    fn names_leaving_leader(&self, dkron: &DkronView) -> bool {
        let Some(leader) = &dkron.leader else { return false };
        dkron.members.iter().any(|member| member.name == leader.name && self.is_leaving(member))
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
        self.serf_members
            .values()
            .map(|tracked| SerfMember {
                seen_for: Some(millis(now.since(tracked.since))),
                pod_ip: self.pod_ip_behind(&tracked.member),
                ..tracked.member.clone()
            })
            .collect()
    }

    /// The IP of the member's pod, if Serf lists the member at another IP that it advertises, such as a Service's.
    ///
    /// The sidecar needs the pod's IP to reach the member's wrapper, because a Service may not forward that port.
    fn pod_ip_behind(&self, member: &SerfMember) -> Option<IpAddr> {
        let pod_ip = self.current_ip(&member.name).filter(|ip| *ip != member.ip)?;
        // If the member does not advertise the IP that Serf lists, the entry is merely outdated.
        let advertises_listed_ip = self.advertised_address(&member.name)?.ip() == member.ip;
        advertises_listed_ip.then_some(pod_ip)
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
    ///
    /// Returns `None` once the wait for conflicts has [timed out](Self::has_conflict_wait_timed_out).
    pub fn name_conflict(&self) -> Option<IpAddr> {
        let now = self.now.at;
        let local_ip = self.advertised_ip()?;
        if self.has_conflict_wait_timed_out() {
            return None;
        }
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

    /// Returns the server that had this pod's IP before, if a peer's Serf has not yet noticed that it is gone. dkron
    /// would learn that entry when it joins, dial itself in place of that server, and count its own vote twice.
    /// A peer's Raft configuration can also [still have that server](Self::mistaken_for).
    ///
    /// Returns `None` once the wait for conflicts has [timed out](Self::has_conflict_wait_timed_out).
    pub fn address_conflict(&self) -> Option<&Name> {
        let local_ip = self.advertised_ip()?;
        if self.has_conflict_wait_timed_out() {
            return None;
        }
        let mut members = self.peers().filter_map(Peer::dkron).flat_map(|dkron| &dkron.members);
        let previous_owner = members.find(|member| self.is_previous_owner(member, local_ip));
        previous_owner.map(|member| &member.name).or_else(|| self.mistaken_for())
    }

    /// Whether this entry of a peer's Serf still shows another server at this server's IP, `local_ip`.
    fn is_previous_owner(&self, member: &SerfMember, local_ip: IpAddr) -> bool {
        let is_other_server_at_our_ip = member.ip == local_ip && member.name != self.local.node;
        let seems_present = matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving);
        is_other_server_at_our_ip && seems_present && !self.shares_advertised_ip(&member.name, local_ip)
    }

    /// Whether the peer named `node` advertises `local_ip` too, but not the same RPC address (IP and port) as this
    /// server. That is no conflict: servers can share the IP of a load balancer or a node, each with its own port.
    fn shares_advertised_ip(&self, node: &Name, local_ip: IpAddr) -> bool {
        let Some(peer_address) = self.peer(node).and_then(Peer::advertised) else { return false };
        peer_address.ip() == local_ip && Some(peer_address) != self.local.advertised
    }

    /// Whether the wrapper has run for `times::NAME_CONFLICT_TIMEOUT`. From then on it ignores conflicts over its name
    /// or address, because a peer with a broken Serf would never resolve them.
    fn has_conflict_wait_timed_out(&self) -> bool {
        let waited = self.now.at.since(self.wrapper_started.unwrap_or(self.now.at));
        waited >= times::NAME_CONFLICT_TIMEOUT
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
    ///
    /// The cause is then more likely a setting or the network than a fault of this server's dkron.
    pub fn are_peers_unseen(&self) -> bool {
        let has_leader = self.dkron_views().any(|view| view.is_leader);
        has_leader && self.serving_peers().all(|peer| self.is_peer_unseen(peer))
    }

    /// Whether a serving peer is unseen, given that a server leads. A follower is unseen if no leader sees it alive,
    /// and a leader is unseen if no follower does.
    fn is_peer_unseen(&self, peer: &Peer) -> bool {
        let peer_leads = peer.dkron().is_some_and(|dkron| dkron.is_leader);
        let mut views_that_see_peer = self.dkron_views().filter(|view| sees_alive(view, peer));
        let is_seen = if peer_leads {
            views_that_see_peer.any(|view| !view.is_leader)
        } else {
            views_that_see_peer.any(|view| view.is_leader)
        };
        !is_seen
    }

    /// What each dkron reports whose API answers, including the local one.
    fn dkron_views(&self) -> impl Iterator<Item = &DkronView> {
        self.peers().filter_map(Peer::dkron).chain(&self.local_dkron)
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
