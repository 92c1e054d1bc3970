//! The quorum rules: whether the cluster can spare this server, whether an election needs this server's vote although
//! its disk is empty, and whether it needs more replicas.
//!
//! Every server in a Raft configuration counts as a voter here. Each wrapper applies these rules by itself, so servers
//! that decide at the same time break ties by ordinal.

use super::cluster_view::{ClusterView, Peer, majority, ordinal, set_name};
use super::input::Storage;
use super::times;
use crate::common::protocol::desired::ScaleUp;
use crate::common::protocol::state::{Phase, RaftServer, contains_server};

/// What would happen to the cluster if this server left now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveImpact {
    /// The Raft configuration has not been read recently enough to tell.
    Unknown,
    /// Too few servers would remain.
    BreaksQuorum { remaining: usize, required: usize },
    /// Leaving is safe if the leader removes this server from the Raft configuration first.
    SafeAfterRemoval,
    /// Leaving is safe.
    Safe,
}

impl ClusterView {
    /// The other voters that the cluster can rely on after this server has left.
    ///
    /// Such a voter knows a leader, is alive in Serf, and will not stop before this server does.
    pub fn remaining_voters(&self) -> impl Iterator<Item = &Peer> {
        let servers = self.raft.iter().flat_map(|raft| &raft.servers);
        servers.filter_map(|server| self.peer(&server.id)).filter(|peer| {
            let knows_leader = peer.dkron().is_some_and(|dkron| dkron.leader.is_some());
            // A peer that is also waiting to stop still counts as a remaining voter if its ordinal is lower than this
            // server's. The highest ordinal stops first, so that peer does not rely on this server, and this server can
            // rely on it.
            let stops_after_us = peer.phase() == Some(Phase::Holding) && self.has_lower_ordinal(peer);
            knows_leader && self.is_peer_alive(peer) && (!self.is_stopping(peer) || stops_after_us)
        })
    }

    /// Decides whether the cluster can spare this server. Both of these conditions must hold:
    ///
    /// 1. At least half of the StatefulSet's replicas remain. Raft's own majority is not enough, because its
    ///    configuration shrinks whenever a server leaves: three servers could otherwise leave one after another until
    ///    only one is left.
    /// 2. The remaining voters are a majority of the Raft configuration, if necessary after this server's removal.
    ///
    /// `was_readded` is true if the leader re-added this server to Raft while it was leaving.
    pub fn leave_impact(&self, was_readded: bool) -> LeaveImpact {
        // Accept a Raft configuration that was read slightly more than one poll interval ago, so that it stays usable
        // while the next request for it is in flight.
        let max_age = times::RAFT_POLL_INTERVAL + times::FAST_POLL_INTERVAL;
        let Some(raft) = self.raft.as_ref().filter(|raft| self.now.at.since(raft.read_at) < max_age) else {
            return LeaveImpact::Unknown;
        };
        if !raft.from_leader {
            return self.leave_impact_without_leader(&raft.servers, was_readded);
        }

        let desired = self.peers.keys().chain([&self.local.pod]).filter(|pod| self.is_desired(pod)).count();
        let desired_remaining = self.remaining_voters().filter(|peer| self.is_desired(&peer.name.pod)).count();
        let half_of_desired = desired.div_ceil(2);
        if desired_remaining < half_of_desired {
            return LeaveImpact::BreaksQuorum { remaining: desired_remaining, required: half_of_desired };
        }

        if !contains_server(&raft.servers, &self.local.node) {
            return LeaveImpact::Safe;
        }
        let voters = raft.servers.len();
        let remaining = self.remaining_voters().count();
        // This server can leave without first being removed from Raft if the remaining voters are a majority of the
        // current configuration, because the leader then has to commit the removal without this server's vote. With
        // dkron 3 the removal always comes first, because its Raft would keep dialing this server's old IP.
        if remaining >= majority(voters) && !self.is_dkron_v3() {
            return LeaveImpact::Safe;
        }
        // Removing this server from Raft before it leaves can lower the quorum enough for the remaining voters. With
        // two voters, for example, the quorum drops from 2 to 1.
        if remaining >= majority(voters - 1) {
            return LeaveImpact::SafeAfterRemoval;
        }
        LeaveImpact::BreaksQuorum { remaining, required: majority(voters) }
    }

    /// Decides whether this server can leave while its dkron knows no leader, and so no authoritative Raft
    /// configuration.
    ///
    /// It must stay for the election if the last leader has just re-added it to Raft, or if its own or any peer's
    /// configuration lists it and has no working majority without it.
    fn leave_impact_without_leader(&self, local_configuration: &[RaftServer], was_readded: bool) -> LeaveImpact {
        if was_readded {
            return LeaveImpact::BreaksQuorum { remaining: 0, required: 1 };
        }
        let staying = || self.peers().filter(|peer| !self.is_stopping(peer));
        let has_leader = |peer: &&Peer| peer.dkron().is_some_and(|dkron| dkron.leader.is_some());
        let leading_dkron = staying().filter_map(Peer::dkron).find(|dkron| dkron.is_leader);
        let leader = leading_dkron.and_then(|dkron| dkron.leader.as_ref());
        let followers = || staying().filter(|peer| leader.is_some_and(|leader| peer.follows(leader)));

        // This server's own configuration is outdated if a majority of the servers have a leader without it, for
        // example because it has restarted in another region.
        let is_own_outdated = self.is_member_majority(staying().filter(has_leader));
        let own = if is_own_outdated { None } else { Some(local_configuration) };
        let configurations = self.peers().filter_map(Peer::raft_configuration).chain(own);
        let mut with_local = configurations.filter(|servers| contains_server(servers, &self.local.node));
        let lacks_quorum = |servers: &[RaftServer]| {
            let remaining = followers().filter(|peer| contains_server(servers, peer.node())).count();
            let required = majority(servers.len());
            (remaining < required).then_some(LeaveImpact::BreaksQuorum { remaining, required })
        };
        with_local.find_map(lacks_quorum).unwrap_or(LeaveImpact::Safe)
    }

    /// Whether the peers whose dkron API answers form a quorum without this server, according to the last known Raft
    /// configuration (in `dkron-ha.json`).
    pub fn peers_have_quorum(&self) -> bool {
        self.is_member_majority(self.serving_peers())
    }

    /// Whether the cluster keeps its quorum while the local dkron restarts.
    pub fn keeps_quorum_during_restart(&self) -> bool {
        let is_member = contains_server(&self.marker.members, &self.local.node);
        // A peer that has only announced a restart of its dkron still counts towards the quorum, because
        // `is_peer_restart_ahead` keeps that peer and this server from restarting at the same time.
        let is_terminating = |peer: &Peer| matches!(peer.phase(), Some(Phase::Holding | Phase::Leaving));
        !is_member || self.is_member_majority(self.serving_peers().filter(|peer| !is_terminating(peer)))
    }

    /// Whether `peers` include a majority of the last known Raft configuration (in `dkron-ha.json`).
    fn is_member_majority<'a>(&self, peers: impl Iterator<Item = &'a Peer>) -> bool {
        let members = &self.marker.members;
        peers.filter(|peer| contains_server(members, peer.node())).count() >= majority(members.len())
    }

    /// If a scale-down has left too few voters with Raft state for a quorum, returns the scale-up that brings all of
    /// them back. A smaller one could leave out the only voter that has the latest entries.
    pub fn scale_up_for_quorum(&self) -> Option<ScaleUp> {
        let (desired, members) = (self.fresh_desired()?, &self.marker.members);
        let scaled_away = members.iter().filter(|member| self.is_scaled_away(&member.id));
        // More replicas only bring back the ordinals above the StatefulSet's current range.
        let missing_ordinals =
            scaled_away.filter_map(|member| ordinal(&member.id)).filter(|number| *number >= desired.ordinals().end);
        let empty = members.iter().filter(|member| self.peer(&member.id).is_some_and(Peer::is_waiting_with_empty_disk));
        let voters_with_state = members.len().saturating_sub(missing_ordinals.clone().count() + empty.count());
        if voters_with_state >= majority(members.len()) {
            return None;
        }
        Some(ScaleUp {
            namespace: self.local.namespace.clone(),
            set: set_name(&self.local.pod)?.into(),
            current: desired.replicas,
            required: (missing_ordinals.max()? - desired.ordinals_start).saturating_add(1),
        })
    }

    /// Whether this server must wait for a peer before it restarts dkron to fix a fault. Servers restart one at a time,
    /// the highest ordinal first.
    pub fn is_peer_restart_ahead(&self) -> bool {
        self.peers().any(|peer| match peer.phase() {
            Some(Phase::Starting) => true,
            Some(Phase::AboutToRestart) => !self.has_lower_ordinal(peer),
            _ => false,
        })
    }

    /// Whether this server, whose disk is empty, should start dkron because the servers with Raft state are too few to
    /// elect a leader.
    ///
    /// A server with an empty log votes for any candidate, even one that lacks committed entries. To limit that risk,
    /// every member and every server within the StatefulSet's replicas must be reachable, and every member with Raft
    /// state must already be running. Also, only as many servers with empty disks start as are missing for a
    /// quorum, the lowest ordinals first.
    pub fn is_empty_vote_needed(&self) -> bool {
        let all_desired_are_reachable =
            self.peers().filter(|peer| self.is_desired(&peer.name.pod)).all(Peer::is_reachable);
        all_desired_are_reachable
            && self
                .peers()
                .filter(|peer| has_started_dkron(peer))
                .filter_map(Peer::raft_configuration)
                .any(|configuration| self.lacks_our_vote(configuration))
    }

    /// Whether all Raft state is on stopping servers that will lose it, and the others wait because it exists.
    pub fn blocks_bootstrap(&self) -> bool {
        self.local.storage == Storage::Ephemeral
            && self.leader().is_none()
            && self.peers().any(Peer::is_waiting_with_empty_disk)
            && self.peers().all(|peer| peer.is_waiting_with_empty_disk() || peer.phase() == Some(Phase::Holding))
    }

    /// Whether this server is one of the voters with empty disks that `configuration` needs for a quorum.
    fn lacks_our_vote(&self, configuration: &[RaftServer]) -> bool {
        let members = || self.peers().filter(|peer| contains_server(configuration, peer.node()));
        // A server with an empty disk may vote only after every member with Raft state has started dkron, because a
        // member that has not started may have the newest log.
        let all_with_state_have_started = members().filter(|peer| peer.has_raft_state()).all(has_started_dkron);
        let started = members().filter(|peer| has_started_dkron(peer)).count();
        let empty_before_us =
            members().filter(|peer| peer.is_waiting_with_empty_disk() && self.has_lower_ordinal(peer)).count();
        // A member that was scaled away may still have its volume, unless the StatefulSet has none.
        let is_lost =
            |member: &&RaftServer| self.local.storage == Storage::Ephemeral && self.is_scaled_away(&member.id);
        let present = members().filter(|peer| peer.is_reachable()).count() + 1;
        let all_are_present = present + configuration.iter().filter(is_lost).count() == configuration.len();
        all_with_state_have_started
            && all_are_present
            && present >= majority(configuration.len())
            && contains_server(configuration, &self.local.node)
            && started + empty_before_us < majority(configuration.len())
    }
}

/// Whether the peer's dkron process is running, even if its API does not answer yet.
pub(super) fn has_started_dkron(peer: &Peer) -> bool {
    peer.is_serving() || peer.phase() == Some(Phase::Starting)
}
