//! Decides when and how to start dkron. The decision is made again after every input while dkron is not running.
//!
//! | local disk | there is a leader | there is no leader |
//! | --- | --- | --- |
//! | has Raft state | join it | start for an election; if no peer is serving, one server starts first |
//! | is empty | have this server's old Raft entry removed, then join | bootstrap a new cluster, or wait |
//!
//! A server bootstraps only if it has the lowest ordinal and the disks of all servers are empty.
//!
//! If there is no leader, a server with an empty disk may also start in order to vote (see `quorum`).
//! If there is a leader, Raft state with a fault is discarded (see `reset`).

use std::net::SocketAddr;
use std::time::Duration;

use super::action::{Action, DiskPreparation, Launch};
use super::cluster_view::{ClusterView, Peer, ordinal};
use super::input::Storage;
use super::reason::{self, Reason, StartMode, StateFault};
use super::supervise::DkronProcess;
use super::wait::StartupWait;
use super::{Stage, StateMachine, times};
use crate::common::protocol::cluster_id;
use crate::common::protocol::state::{DiskState, Name, Phase, RaftServer};
use crate::wrapper::model::Fault;

enum StartupDecision {
    /// Keep waiting, and report this reason.
    Wait(Reason),
    /// Keep waiting for what is normally too short a time to explain.
    WaitSilently,
    /// Ask the leader at this address to remove this server's old Raft entry.
    RemoveOldEntry(SocketAddr),
    Start(StartMode),
}

impl StateMachine {
    /// Starts dkron, or reports what the start is waiting for.
    pub(super) fn advance_startup(&mut self) {
        let Stage::Waiting(wait) = &mut self.stage else { return };
        match self.view.decide_startup(wait) {
            StartupDecision::WaitSilently => self.explain_wait("the other servers' addresses and answers"),
            StartupDecision::Wait(reason) => self.set_reason(reason),
            StartupDecision::RemoveOldEntry(address) => {
                wait.removal_requested = Some(self.view.now.at);
                self.actions.push(Action::RemovePeer { leader: address, id: self.view.local.node.clone() });
            }
            StartupDecision::Start(mode) => self.start_dkron(mode),
        }
    }

    /// Decides whether the Raft state on the disk is kept, updates the marker file to match, and starts dkron.
    fn start_dkron(&mut self, mode: StartMode) {
        // If this server asked the leader to remove its old Raft entry, that justifies discarding the local Raft state
        // only if the removal succeeded. A leader that could not remove this server may have lost its quorum, and may
        // need this server's log.
        let was_removed = matches!(&self.stage, Stage::Waiting(wait) if wait.removal_succeeded == Some(true));
        let fault = match (&self.stage, &mode) {
            (Stage::Waiting(wait), StartMode::Join(_)) if was_removed => self.view.state_fault(wait),
            _ => None,
        };
        if was_removed && matches!(&self.stage, Stage::Waiting(wait) if wait.has_restart_failed) {
            self.log(Reason::RemovedToRejoin);
        }
        let view = &mut self.view;
        let must_discard = fault.is_some() || (was_removed && view.has_stale_raft_address());
        // Even an obsolete log is needed to refuse a candidate whose log is older still.
        let is_useless = view.is_raft_state_obsolete() && !view.could_elect_obsolete_peer();
        let mut launch = Launch { join: view.join_addresses(), bootstrap_expect: None, disk: DiskPreparation::Keep };
        match &mode {
            StartMode::Bootstrap => {
                let waited = view.now.at.since(view.wrapper_started.unwrap_or(view.now.at));
                view.marker.owner.cluster_id =
                    view.local.new_cluster_id.as_ref().map(|id| cluster_id::postpone(id, waited).into());
                view.marker.members = vec![view.local_raft_entry()];
                view.disk = DiskState::HasRaftState;
                launch.bootstrap_expect = Some(1);
            }
            StartMode::Join(_) if fault == Some(StateFault::Corrupt) => {
                view.forget_raft_state();
                launch.disk = DiskPreparation::Quarantine;
            }
            StartMode::Join(_) if view.has_raft_state() && (must_discard || is_useless) => {
                view.forget_raft_state();
                launch.disk = DiskPreparation::MoveAside;
            }
            StartMode::Join(_) | StartMode::Elect | StartMode::Vote => {}
        }
        if !view.has_raft_state() && view.local.storage == Storage::Persistent {
            // Record which peers have Raft state. If a scale-down deletes those peers before this server becomes a
            // member, this record keeps it from bootstrapping a second cluster.
            view.marker.peers_with_state =
                view.peers().filter(|peer| peer.has_raft_state()).map(|peer| peer.name.pod.clone()).collect();
        }
        view.raft = None;
        self.dkron = DkronProcess::new(view.now.at, mode.clone());
        self.dkron.has_started_alone = mode == StartMode::Elect && launch.join.is_empty();
        self.dkron.catch_up.is_first_snapshot_harmless = !view.has_raft_state();

        // Write the marker file (`dkron-ha.json`) before dkron starts, so that a crash cannot leave the file
        // inconsistent with dkron's Raft state.
        let must_write_marker = launch.bootstrap_expect.is_some()
            || launch.disk != DiskPreparation::Keep
            || !view.marker.peers_with_state.is_empty();
        if must_write_marker {
            self.write_marker();
        }
        self.actions.extend(fault.map(|fault| Action::Log(Reason::StateReset(fault))));
        self.set_reason(Reason::Starting(mode));
        // With a leader, this server has waited for Serf to release its name. Without one, the jobs would wait too: a
        // peer with a longer log must win the election, and would dial the previous address for about 40 s.
        if let Some(previous_ip) = self.view.name_conflict() {
            let peers = self.view.serving_peers().filter_map(Peer::ip).collect();
            self.actions.push(Action::ReleaseName { node: self.view.local.node.clone(), previous_ip, peers });
        }
        self.actions.push(Action::Start(launch));
        self.stage = Stage::Running;
    }
}

impl ClusterView {
    /// Decides the next step towards starting dkron, and updates the timers in `wait`.
    fn decide_startup(&self, wait: &mut StartupWait) -> StartupDecision {
        let now = self.now.at;
        if wait.backoff_until.is_some_and(|until| now < until) {
            return StartupDecision::WaitSilently;
        }
        let since = *wait.since.get_or_insert(now);
        let waited = now.since(since);
        let has_polled_all = self.peers().all(|peer| peer.polled_at.is_some_and(|polled_at| polled_at >= since));
        if !has_polled_all {
            return StartupDecision::WaitSilently;
        }
        if let Some(owner) = self.name_owner() {
            return StartupDecision::Wait(Reason::Fault(Fault::NameTaken(owner.name.pod.clone())));
        }
        if let Some(mismatch) = self.foreign_raft_state() {
            return StartupDecision::Wait(Reason::ForeignRaftState(mismatch));
        }
        if let Some(server) = self.address_conflict() {
            return StartupDecision::Wait(Reason::AddressConflict(server.clone()));
        }
        if let Some(leader) = self.leader().filter(|leader| leader.name != self.local.node) {
            return self.join_leader(&leader.name, wait);
        }
        if self.awaits_peer_addresses(waited) {
            return StartupDecision::WaitSilently;
        }

        let decision =
            if self.has_raft_state() { self.start_with_raft_state(wait) } else { self.start_with_empty_disk(wait) };
        // Report a long wait for other servers as DKHA-302 (no leader), but only if some server has or had Raft state,
        // which shows that a cluster exists and should be running.
        let cluster_exists = self.has_raft_state()
            || self.peers().any(Peer::has_raft_state)
            || self.scaled_away_pods_with_state().next().is_some();
        match decision {
            StartupDecision::Wait(
                Reason::WaitingForServers(descriptions) | Reason::WaitingForMembers(descriptions),
            ) if cluster_exists && waited >= times::LEADERLESS_TIMEOUT => {
                StartupDecision::Wait(Reason::NoLeader(descriptions))
            }
            decision => decision,
        }
    }

    /// Whether a start that has been delayed for `waited` should wait longer to learn the peers' addresses.
    ///
    /// If no peer's dkron API answers, the start waits briefly, so that Kubernetes can report peers that were added or
    /// have a new IP.
    fn awaits_peer_addresses(&self, waited: Duration) -> bool {
        // A dkron 3 server whose own IP has changed also waits for the other members, so that its first start can
        // already use their new IPs.
        let awaits_addresses = self.has_raft_state()
            && self.has_stale_raft_address()
            && self.marker.members.iter().any(|member| self.current_ip(&member.id).is_none());
        let lacks_information = awaits_addresses || !self.has_polled_all_since_published();
        // A kubelet can take seconds to publish an IP. Servers that start before then would each join no peer.
        let awaits_publication = self.has_raft_state()
            && self.fresh_desired().is_some()
            && !self.has_polled_all_since_published()
            && self.peers().any(|peer| !peer.is_reachable());
        let limit = if awaits_publication { times::STARTUP_TIMEOUT } else { times::DESIRED_STATE_TIMEOUT };
        !self.has_serving_peer() && lacks_information && waited < limit
    }

    /// Decides the startup when another server is the leader.
    fn join_leader(&self, leader: &Name, wait: &mut StartupWait) -> StartupDecision {
        if let Some(ip) = self.name_conflict() {
            return StartupDecision::Wait(Reason::NameConflict(ip));
        }
        // A server with an empty log votes for any candidate until it has heard from the leader. So wait until the leader
        // has reached an obsolete candidate.
        let waited = wait.obsolete_candidate.track(self.could_elect_obsolete_peer(), self.now.at);
        if waited.is_some_and(|waited| waited < times::REMOVED_SERVER_START_DELAY) {
            let awaited = "the leader to reach a running server whose Raft state is from before a scale-down";
            return StartupDecision::Wait(Reason::StillWaiting(awaited));
        }
        // Remove our old Raft entry before rejoining. A voter with an empty log could help elect a stale leader, and
        // dkron 3 would keep dialing our previous IP address. If the removal fails or times out, dkron starts anyway.
        // Faulty Raft state is discarded after a successful removal, which makes this a server with an empty log too.
        let needs_removal = match self.state_fault(wait) {
            Some(_) => wait.removal_requested.is_some() || self.has_quorum_elsewhere(),
            None if !self.has_raft_state() || self.has_stale_raft_address() => true,
            // The Raft state is kept, as it is when a server leaves the cluster and returns.
            None if wait.has_restart_failed => wait.removal_requested.is_some() || self.is_spare_voter(),
            None => false,
        };
        if needs_removal && wait.removal_succeeded.is_none() {
            match (wait.removal_requested, self.leader_address()) {
                (None, Some(address)) => return StartupDecision::RemoveOldEntry(address),
                (Some(requested), _) if self.now.at.since(requested) < times::REMOVAL_TIMEOUT => {
                    return StartupDecision::WaitSilently;
                }
                _ => {}
            }
        }
        StartupDecision::Start(StartMode::Join(leader.clone()))
    }

    /// Decides the startup when there is no leader and the local disk has Raft state.
    fn start_with_raft_state(&self, wait: &mut StartupWait) -> StartupDecision {
        let now = self.now.at;
        // A server that was removed from Raft delays its start, so that the others can elect a leader first.
        let removed_for = wait.missing_from_peer_raft.track(self.is_missing_from_peer_raft(), now);
        if removed_for.is_some_and(|elapsed| elapsed < times::REMOVED_SERVER_START_DELAY) {
            return StartupDecision::Wait(Reason::WaitingForMembers(self.describe_missing_members()));
        }

        // If no peer's dkron API answers yet, one server starts first: one that is already starting, or else the one
        // with the lowest ordinal. dkron only joins the peers that answer when it starts, so servers that started at
        // the same moment would not find each other.
        let starts_before_us = |peer: &&Peer| match peer.phase().filter(|_| peer.has_raft_state()) {
            Some(Phase::Starting) => true,
            Some(Phase::Waiting) => self.has_lower_ordinal(peer),
            _ => false,
        };
        let first = if self.has_serving_peer() { None } else { self.peers().find(starts_before_us) };
        let waited_for_first = wait.peer_starts_first.track(first.is_some(), now);
        match first.filter(|_| waited_for_first < Some(times::STARTUP_TIMEOUT)) {
            Some(first) => StartupDecision::Wait(Reason::WaitingForFirstServer(first.name.pod.clone())),
            None => StartupDecision::Start(StartMode::Elect),
        }
    }

    /// Decides the startup when there is no leader and the local disk is empty.
    ///
    /// A bootstrap while any server has Raft state would create a second cluster. It therefore requires every peer to
    /// confirm that its disk is empty, and an unreachable peer blocks it indefinitely.
    fn start_with_empty_disk(&self, wait: &mut StartupWait) -> StartupDecision {
        let now = self.now.at;
        // Join a peer that is bootstrapping. It will be the leader in a moment, and then at once adds the servers that
        // have joined it to Raft.
        let is_bootstrapping = |peer: &&Peer| peer.state().is_some_and(|state| state.expecting && state.up);
        if let Some(peer) = self.peers().find(is_bootstrapping) {
            return StartupDecision::Start(StartMode::Join(peer.name.pod.clone()));
        }

        // The server with the lowest ordinal bootstraps the cluster. Peers with no wrapper and an empty Raft
        // configuration are left out when comparing ordinals, because only a wrapper follows this rule.
        let is_lowest = !self.peers().any(|peer| !peer.is_uninjected_and_empty() && self.has_lower_ordinal(peer));
        let has_uninjected_peer = self.peers().any(Peer::is_uninjected_and_empty);
        let all_are_empty =
            self.peers().all(|peer| peer.is_uninjected_and_empty() || peer.is_waiting_with_empty_disk())
                && self.scaled_away_pods_with_state().next().is_none();
        wait.can_bootstrap.track(is_lowest && all_are_empty && self.is_local_desired(), now);
        if let Some(since) = wait.can_bootstrap.started_at() {
            // If some peers run dkron without a wrapper, this server waits longer before it bootstraps, because those
            // peers may be forming a cluster through dkron's own bootstrap. After the delay they have either elected a
            // leader or stalled. Stalled peers stop trying to bootstrap once a server with Raft state joins them.
            let delay = if has_uninjected_peer { times::ELECTION_WAIT_TIMEOUT } else { times::FAST_POLL_INTERVAL };
            let all_confirmed_twice =
                self.peers().all(|peer| peer.polled_at.is_some_and(|polled_at| polled_at > since));
            return if all_confirmed_twice && now.since(since) >= delay {
                StartupDecision::Start(StartMode::Bootstrap)
            } else {
                StartupDecision::WaitSilently
            };
        }

        if wait.vote_needed.track(self.is_empty_vote_needed(), now) >= Some(times::ELECTION_WAIT_TIMEOUT) {
            return StartupDecision::Start(StartMode::Vote);
        }

        if all_are_empty
            && !has_uninjected_peer
            && let Some(lowest) = self.peers().min_by_key(|peer| ordinal(&peer.name.pod))
        {
            return StartupDecision::Wait(Reason::WaitingForFirstServer(lowest.name.pod.clone()));
        }
        let blocking_peers = self.peers().filter(|peer| !peer.is_waiting_with_empty_disk());
        let descriptions = blocking_peers
            .map(|peer| reason::describe_peer(peer, &self.local))
            .chain(self.scaled_away_pods_with_state().map(reason::describe_scaled_away));
        StartupDecision::Wait(Reason::WaitingForServers(descriptions.collect()))
    }

    /// The pods that had Raft state when this server started dkron with an empty disk, and that a scale-down has since
    /// deleted.
    fn scaled_away_pods_with_state(&self) -> impl Iterator<Item = &Name> {
        self.marker.peers_with_state.iter().filter(|pod| !self.peers.contains_key(*pod))
    }

    /// Describes, for the log, each other member of the last known Raft configuration whose dkron API does not answer.
    pub fn describe_missing_members(&self) -> Vec<Name> {
        let describe = |id: &Name| match self.peer(id) {
            Some(peer) if peer.is_serving() => None,
            Some(peer) => Some(reason::describe_peer(peer, &self.local)),
            None => Some(reason::describe_scaled_away(id)),
        };
        let ids = self.marker.members.iter().map(|server| &server.id);
        ids.filter(|id| **id != self.local.node).filter_map(describe).collect()
    }

    /// This server as an entry of a Raft configuration.
    fn local_raft_entry(&self) -> RaftServer {
        let address = self.local_address().map(|address| address.to_string().into()).unwrap_or_default();
        RaftServer { id: self.local.node.clone(), address, voter: true }
    }

    /// Treats the local disk as empty from now on. This does not change any file.
    pub fn forget_raft_state(&mut self) {
        self.disk = DiskState::Empty;
        self.marker.members.clear();
        self.marker.owner.cluster_id = None;
        self.marker.has_merged_snapshot = false;
    }
}
