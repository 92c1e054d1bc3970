//! Reads the Raft configuration, saves it in the marker file (`dkron-ha.json`), and removes from Raft the servers whose
//! pods a scale-down has deleted.

use std::net::SocketAddr;
use std::time::Duration;

use super::action::Action;
use super::cluster_view::{ClusterView, Peer, RaftReading, majority};
use super::input::RaftConfiguration;
use super::quorum::has_started_dkron;
use super::reason::Reason;
use super::{Stage, StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::{DiskState, Name, RaftServer, contains_server};
use crate::wrapper::model::RequestResult;

/// The gRPC status that a call fails with if the leader's gRPC services have other names than the local dkron binary
/// expects. That happens between dkron versions, because 4.0.9 renamed the services.
const UNKNOWN_SERVICE: &str = "Unimplemented";

impl StateMachine {
    /// Reads the Raft configuration again if the cached one has reached `max_age`, or if the local dkron has gained or
    /// lost its leader since it was read.
    ///
    /// The request goes to the leader. If there is none, or if its dkron version uses other gRPC service names, the
    /// request goes to the local dkron.
    pub(super) fn refresh_raft(&mut self, max_age: Duration) {
        let view = &self.view;
        let knows_leader = view.local_knows_leader();
        let is_fresh = view
            .raft
            .as_ref()
            .is_some_and(|raft| raft.from_leader == knows_leader && view.now.at.since(raft.read_at) < max_age);
        if is_fresh {
            return;
        }
        let source =
            if knows_leader && !view.is_leader_incompatible() { view.leader_address() } else { view.local_address() };
        if let Some(source) = source {
            self.request_raft(source);
        }
    }

    /// While there is no leader, reads the Raft configuration of each peer that runs dkron without a wrapper. Such a
    /// peer cannot report whether its disk is empty, so its configuration has to show that.
    pub(super) fn query_uninjected_peers(&mut self) {
        if self.view.leader().is_none()
            && let Some(address) = self.view.unqueried_uninjected_peer()
        {
            self.request_raft(address);
        }
    }

    /// Requests the Raft configuration of `source`, unless another request is in flight or has just failed.
    fn request_raft(&mut self, source: SocketAddr) {
        let now = self.view.now.at;
        if self.next_raft_read.is_none_or(|next_read| now >= next_read) {
            self.next_raft_read = Some(now + times::REQUEST_TIMEOUT);
            self.actions.push(Action::ListRaft(source));
        }
    }

    /// Handles the response of `source` to [`Action::ListRaft`].
    pub(super) fn on_raft_listed(&mut self, source: SocketAddr, response: RequestResult<RaftConfiguration>) {
        let now = self.view.now.at;
        let view = &mut self.view;
        self.next_raft_read = response.is_err().then(|| now + times::RAFT_POLL_INTERVAL);
        let RaftConfiguration { servers, leader } = match response {
            Ok(configuration) => configuration,
            Err(error) => {
                if error.contains(UNKNOWN_SERVICE) && view.leader_address() == Some(source) {
                    view.incompatible_leader = view.leader().map(|leader| leader.name.clone());
                    // Allow the next read of the Raft configuration without the usual delay after a failure, because it
                    // goes to the local dkron instead of the leader that rejected this one.
                    self.next_raft_read = None;
                }
                return self.log(Reason::RequestFailed { operation: "reading the Raft configuration", error });
            }
        };
        if let Some(peer) = view.uninjected_peer_at(source) {
            peer.uninjected_raft = Some(servers.clone());
        }
        let is_local = view.local_address() == Some(source);
        let is_authoritative = view.leader_address() == Some(source) || (is_local && view.is_leader_incompatible());
        let from_leader = view.local_knows_leader() && is_authoritative;
        if from_leader || is_local {
            view.raft = Some(RaftReading { servers, read_at: now, from_leader, has_raft_leader: leader.is_some() });
            self.save_raft_in_marker();
        }
    }

    /// Copies the latest Raft configuration to the marker file (`dkron-ha.json`), if that configuration proves that the
    /// local disk has Raft state.
    fn save_raft_in_marker(&mut self) {
        let view = &mut self.view;
        let Some(raft) = &view.raft else { return };
        // A Raft configuration from the leader proves that the local disk has Raft state only if it lists this server.
        // The local dkron's own configuration proves it unless it is empty.
        let proves_raft_state =
            if raft.from_leader { contains_server(&raft.servers, &view.local.node) } else { !raft.servers.is_empty() };
        if !proves_raft_state {
            return;
        }
        let mut marker = view.marker.clone();
        marker.members.clone_from(&raft.servers);
        if raft.from_leader {
            marker.owner.cluster_id = view.leader_cluster_id().or(marker.owner.cluster_id);
        }
        view.disk = DiskState::HasRaftState;
        view.marker = marker;
        self.write_marker();
    }

    /// Writes the marker file (`dkron-ha.json`), unless its contents are unchanged since this wrapper last wrote it.
    pub(super) fn write_marker(&mut self) {
        let marker = &mut self.view.marker;
        if !marker.members.is_empty() {
            marker.peers_with_state.clear();
        }
        if self.written_marker.as_ref() != Some(&*marker) {
            self.written_marker = Some(marker.clone());
            self.actions.push(Action::WriteMarker(marker.clone()));
        }
    }

    /// On the leader, removes from Raft one server whose pod was deleted by a scale-down without leaving the cluster.
    ///
    /// dkron never removes a failed server by itself, so that server would count towards the quorum forever.
    pub(super) fn remove_surplus_server(&mut self) {
        let view = &self.view;
        let now = view.now.at;
        let is_in_flight =
            self.surplus_removal_requested.is_some_and(|requested| now.since(requested) < times::REQUEST_TIMEOUT);
        if !view.is_leader() || is_in_flight {
            return;
        }
        let Some(raft) = view.raft.as_ref().filter(|raft| raft.from_leader) else { return };
        let mut ids = raft.servers.iter().map(|server| &server.id);
        let surplus = ids.find(|id| **id != view.local.node && view.is_surplus(id)).cloned();
        let surplus_for = self.dkron.surplus_server.track(surplus.is_some(), now);
        if surplus_for >= Some(times::SURPLUS_REMOVAL_DELAY)
            && let Some(id) = surplus
            && let Some(address) = view.local_address()
        {
            self.surplus_removal_requested = Some(now);
            self.log(Reason::RemovingSurplus(id.clone()));
            self.actions.push(Action::RemovePeer { leader: address, id });
        }
    }

    /// Handles the response to [`Action::RemovePeer`], for a server that was scaled away or for this server.
    pub(super) fn on_peer_removed(&mut self, id: &Name, outcome: RequestResult<()>) {
        let succeeded = outcome.is_ok();
        if let Err(error) = outcome {
            // After a failed removal from Raft, delay the next read of the Raft configuration. The server that was
            // asked for the removal has probably lost leadership, and its successor needs time to be elected.
            self.next_raft_read = Some(self.view.now.at + times::RAFT_POLL_INTERVAL);
            self.log(Reason::RequestFailed { operation: "removing a server from Raft", error });
        }
        // Drop the server that was to be removed from the cached Raft configuration, even if the request failed. Also
        // mark the cache as stale, so that this server reads the real configuration before it next decides whether it
        // can leave the cluster.
        if let Some(raft) = &mut self.view.raft {
            raft.servers.retain(|server| server.id != *id);
            raft.read_at = Moment::default();
        }
        self.surplus_removal_requested = None;
        if *id == self.view.local.node {
            match &mut self.stage {
                Stage::Waiting(wait) => wait.removal_succeeded = Some(succeeded),
                _ => self.on_removed_during_shutdown(succeeded),
            }
        }
    }
}

impl ClusterView {
    /// Whether gRPC calls from the local dkron binary to the current leader fail because their versions differ.
    ///
    /// Raft replication still works, so the local copy of the configuration then stands in for the leader's.
    pub fn is_leader_incompatible(&self) -> bool {
        let Some(incompatible) = &self.incompatible_leader else { return false };
        self.leader().is_some_and(|leader| leader.name == *incompatible)
    }

    /// The cluster ID that the leader has. All members copy it to their marker files (`dkron-ha.json`).
    fn leader_cluster_id(&self) -> Option<Name> {
        let leader = self.leader()?;
        if leader.name != self.local.node {
            return self.peer(&leader.name)?.cluster_id().cloned();
        }
        self.marker.owner.cluster_id.clone().or_else(|| self.adopted_cluster_id())
    }

    /// Chooses the cluster ID on a leader that has none, as in a cluster that was bootstrapped without wrappers.
    ///
    /// An ID that a peer already has is reused. Otherwise the StatefulSet's UID becomes the ID, but only once every
    /// member has a reachable wrapper to confirm that it has no ID.
    fn adopted_cluster_id(&self) -> Option<Name> {
        let members = &self.raft.as_ref()?.servers;
        if let Some(id) = self.peers().find_map(Peer::cluster_id) {
            return Some(id.clone());
        }
        let all_members_report = members
            .iter()
            .filter(|server| server.id != self.local.node)
            .all(|server| self.peer(&server.id).is_some_and(|peer| peer.state().is_some()));
        self.marker.owner.set_uid.clone().filter(|_| all_members_report)
    }

    /// Whether a majority of the Raft members that this server last knew (in `dkron-ha.json`) is missing from the
    /// leader's current configuration.
    ///
    /// The local log is then dangerous: if the missing members return with empty disks, they could elect
    /// this server as their leader.
    pub fn is_raft_state_obsolete(&self) -> bool {
        self.leader_configuration()
            .is_some_and(|current| lacks_majority(&self.marker.members, |id| contains_server(current, id)))
    }

    /// Whether a running peer could win an election with this server's vote, because a majority of that peer's Raft
    /// configuration does not follow the leader. That happens if it is from before a scale-down. If this server is a
    /// current member, its log is newer, and it would refuse.
    ///
    /// It is not enough that the leader lists the peer: a sole voter commits an addition without reaching the peer.
    pub fn could_elect_obsolete_peer(&self) -> bool {
        let (Some(leader), Some(current)) = (self.leader(), self.leader_configuration()) else { return false };
        let is_member = self.has_raft_state() && contains_server(current, &self.local.node);
        let follows = |id: &Name| self.peer(id).is_some_and(|peer| peer.follows(leader));
        let could_win = |members| contains_server(members, &self.local.node) && lacks_majority(members, follows);
        let mut running = self.peers().filter(|peer| has_started_dkron(peer));
        !is_member && running.any(|peer| !peer.follows(leader) && peer.raft_configuration().is_some_and(could_win))
    }

    /// The Raft configuration that the leader reports, if the leader is a peer.
    pub fn leader_configuration(&self) -> Option<&[RaftServer]> {
        self.peer(&self.leader()?.name)?.raft_configuration()
    }
}

/// Whether `is_present` is false for a majority of `members`.
fn lacks_majority(members: &[RaftServer], is_present: impl Fn(&Name) -> bool) -> bool {
    members.iter().filter(|server| !is_present(&server.id)).count() >= majority(members.len())
}
