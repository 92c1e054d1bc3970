//! A model of Serf: member lists, gossip, failure detection and name conflicts.
//!
//! A member that exits without leaving keeps its name reserved for a while. If the server returns at a new address
//! during that time, the members vote on which address owns the name. A server that loses this vote becomes a
//! *zombie*: its Serf shuts down, but the dkron process keeps running.

use std::net::IpAddr;

use crate::coverage::Counter;
use crate::invariants::ViolationKind;
use crate::names::{Ip, MAX_REPLICAS, Slot, ip_addr, ordinal_of, pod_ip, set_of, slot_of};
use crate::world::World;

use super::{DkronEvent, Process, Stage};

/// How many milliseconds a wrapper may need to notice that a peer's IP address now belongs to another pod. The wrapper
/// polls every 0.25 s, and a poll of an unused address takes 0.8 s to time out.
const NEW_POD_DETECTION_DELAY: u64 = 1_100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SerfStatus {
    /// The name is not in the member list.
    #[default]
    Unknown,
    /// The member is alive, or only suspected to have failed.
    Alive,
    /// The member has announced that it is leaving.
    Leaving,
    /// The member has left gracefully.
    Left,
    /// The member disappeared without leaving.
    Failed,
}

/// What one process knows about one member.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberEntry {
    pub ip: Ip,
    pub status: SerfStatus,
    /// An old leave makes the API show this alive member as leaving. Gossip neither spreads nor corrects that.
    pub seems_leaving: bool,
    /// The member has set its tags `port` and `rpc_addr`.
    pub has_tags: bool,
    /// The member's tag `expect`, which is its `--bootstrap-expect`.
    pub expect_tag: u32,
    /// The time at which the member itself published the information in this entry. The model uses it in place of
    /// memberlist's incarnation number.
    pub incarnation: u64,
    /// When the member becomes suspected. Zero while it answers probes.
    pub suspect_at: u64,
    /// When the member is declared failed. Zero while it answers probes.
    pub fail_at: u64,
    /// When the name of a failed member can be used at another address.
    pub name_free_at: u64,
}

impl MemberEntry {
    fn is_suspected(&self, now: u64) -> bool {
        self.suspect_at != 0 && self.suspect_at <= now
    }

    /// Whether a member with another address can take this entry's name.
    fn is_name_free(&self, now: u64) -> bool {
        match self.status {
            SerfStatus::Unknown | SerfStatus::Left => true,
            SerfStatus::Failed => self.name_free_at <= now,
            SerfStatus::Alive | SerfStatus::Leaving => false,
        }
    }
}

/// The Serf state of one dkron process.
#[derive(Clone, Debug)]
pub struct Serf {
    pub running: bool,
    /// Serf has shut down after losing a name conflict, but the process keeps running.
    pub is_zombie: bool,
    /// The member list, indexed by ordinal.
    pub members: [MemberEntry; MAX_REPLICAS],
    /// The member list has changed since the last round of gossip.
    pub has_updates: bool,
    /// When this process next exchanges its whole member list with random members.
    pub next_sync_at: u64,
    /// A vote on a conflict about this server's name is in progress.
    pub name_vote_pending: bool,
    /// Whether Serf join events arrived before dkron had finished starting, and still have to be handled.
    pub join_events_pending: bool,
}

impl Serf {
    /// Returns the state before dkron has started Serf.
    pub fn new() -> Self {
        Self {
            running: false,
            is_zombie: false,
            members: [MemberEntry::default(); MAX_REPLICAS],
            has_updates: false,
            next_sync_at: 0,
            name_vote_pending: false,
            join_events_pending: false,
        }
    }
}

impl World {
    /// Opens Serf's port, with a member list that contains only the server itself.
    pub fn start_serf(&mut self, slot: Slot) {
        let next_sync_at = self.now + self.random.between(10_000, 30_000);
        let now = self.now;
        let Some(process) = self.dkron[slot].as_mut() else { return };
        process.serf.running = true;
        process.serf.next_sync_at = next_sync_at;
        process.serf.members[ordinal_of(slot)] = MemberEntry {
            ip: process.ip,
            status: SerfStatus::Alive,
            expect_tag: process.flags.bootstrap_expect,
            incarnation: now,
            ..MemberEntry::default()
        };
    }

    /// Sets the server's tags. Members that already know the server see an update, not a join.
    pub fn set_tags(&mut self, slot: Slot) {
        let now = self.now;
        let Some(process) = self.dkron[slot].as_mut() else { return };
        let own_entry = &mut process.serf.members[ordinal_of(slot)];
        own_entry.has_tags = true;
        own_entry.incarnation = now;
        process.serf.has_updates = true;
        self.broadcast(slot);
    }

    /// Joins the Serf member at `ip`, and returns whether one answered.
    pub fn join(&mut self, slot: Slot, ip: Ip) -> bool {
        let Some(peer) = self.slot_at(ip).filter(|peer| self.serf_process(*peer).is_some()) else { return false };
        if peer == slot {
            return true;
        }
        if !self.can_reach(slot, peer) {
            return false;
        }
        if set_of(peer) == set_of(slot) {
            self.push_pull(slot, peer);
            return true;
        }
        // The address belongs to a server of another StatefulSet, so this join would merge two clusters. That does not
        // count as an invariant violation if the address moved to that server too recently for any wrapper to notice.
        if self.pods[peer].as_ref().is_some_and(|pod| self.now < pod.created_at + NEW_POD_DETECTION_DELAY) {
            self.coverage.count(Counter::UnavoidableCrossJoin);
            return false;
        }
        self.record_violation(ViolationKind::SplitBrain, || {
            format!("server {slot} joins server {peer}, which belongs to another StatefulSet")
        });
        true
    }

    /// Tells `peers` that the server `slot` is no longer at `previous_ip`.
    pub fn release_name(&mut self, slot: Slot, previous_ip: IpAddr, peers: &[IpAddr]) {
        for ip in peers.iter().copied().filter_map(pod_ip) {
            let peer = self.reachable_slot_at(slot, ip).and_then(|peer| self.dkron[peer].as_mut());
            let Some(serf) = peer.map(|peer| &mut peer.serf).filter(|serf| serf.running) else { continue };
            let entry = &mut serf.members[ordinal_of(slot)];
            if ip_addr(entry.ip) == previous_ip && !entry.is_name_free(self.now) {
                entry.status = if entry.status == SerfStatus::Leaving { SerfStatus::Left } else { SerfStatus::Failed };
                entry.name_free_at = self.now;
            }
        }
    }

    /// Exchanges the member lists of two servers.
    pub fn push_pull(&mut self, slot: Slot, peer: Slot) {
        self.push_members(slot, peer);
        self.push_members(peer, slot);
    }

    fn push_members(&mut self, from: Slot, to: Slot) {
        let Some(members) = self.serf_process(from).map(|process| process.serf.members) else { return };
        for (ordinal, entry) in members.iter().enumerate() {
            if entry.status != SerfStatus::Unknown {
                self.merge_entry(to, ordinal, *entry);
            }
        }
    }

    /// Merges another server's entry for the member `ordinal` into the member list of the pod `slot`.
    fn merge_entry(&mut self, slot: Slot, ordinal: usize, received: MemberEntry) {
        if ordinal == ordinal_of(slot) {
            return self.merge_own_entry(slot, received);
        }
        let now = self.now;
        let Some(process) = self.dkron[slot].as_mut().filter(|process| process.serf.running) else { return };
        let known = &mut process.serf.members[ordinal];
        let is_alive = received.status == SerfStatus::Alive;
        // Do not copy the sender's failure detection timers, because each server keeps its own.
        let seems_leaving = known.seems_leaving && known.status == SerfStatus::Alive;
        let updated = MemberEntry { suspect_at: 0, fail_at: 0, name_free_at: 0, seems_leaving, ..received };
        let is_join;
        if known.status == SerfStatus::Unknown {
            // An unknown member is not added if the sender suspects it or has declared it failed.
            is_join = is_alive && !received.is_suspected(now);
            if is_join || received.status == SerfStatus::Left {
                *known = updated;
            }
        } else if received.status == SerfStatus::Failed {
            // When another server reports a member as failed, the member only becomes suspected. If the member is in
            // fact alive, it hears of the suspicion and refutes it.
            let is_current = known.ip == received.ip && received.incarnation >= known.incarnation;
            if known.status == SerfStatus::Alive && is_current {
                self.refute_suspicion(slot, ordinal, received.ip);
            }
            return;
        } else if received.incarnation <= known.incarnation {
            return;
        } else if known.ip == received.ip {
            is_join = is_alive && known.status != SerfStatus::Alive;
            *known = updated;
        } else if is_alive && known.is_name_free(now) {
            is_join = true;
            *known = updated;
        } else {
            if is_alive {
                self.coverage.count(Counter::NameConflict);
            }
            return;
        }
        process.serf.has_updates = true;
        // A joining member only triggers a bootstrap if it already has its Serf tags when it is first seen. If the tags
        // arrive after the join, Serf coalesces the join and the tag change into one update event, which does not
        // trigger a bootstrap.
        if is_join && received.has_tags && process.flags.bootstrap_expect > 1 {
            let coalesce_delay = self.random.between(1_000, 1_200);
            self.enqueue_dkron(coalesce_delay, slot, DkronEvent::DeliverJoinEvents);
        }
    }

    /// Handles a gossiped member list entry that describes the receiving server, `slot`, itself.
    fn merge_own_entry(&mut self, slot: Slot, received: MemberEntry) {
        let now = self.now;
        let Some(process) = self.dkron[slot].as_mut().filter(|process| process.serf.running) else { return };
        let is_alive = received.status == SerfStatus::Alive;
        if received.ip != process.ip && is_alive && !received.is_suspected(now) {
            // The sender believes that this server's name is in use at another address, which starts a vote on the
            // conflict.
            if !process.serf.name_vote_pending {
                process.serf.name_vote_pending = true;
                let vote_time = self.random.between(2_900, 3_600);
                self.enqueue_dkron(vote_time, slot, DkronEvent::ResolveNameConflict);
            }
        } else if received.ip == process.ip && !is_alive && !process.leaving {
            // The sender believes that this server is gone, so refute that with a new incarnation.
            process.serf.members[ordinal_of(slot)].incarnation = now;
            process.serf.has_updates = true;
        }
    }

    /// Tells the member `ordinal` at `ip` that it is suspected. If it is alive, it publishes a new incarnation.
    fn refute_suspicion(&mut self, from: Slot, ordinal: usize, ip: Ip) {
        let suspect = slot_of(set_of(from), ordinal);
        let now = self.now;
        let is_reachable = self.can_reach(from, suspect);
        let can_refute =
            |process: &&mut Process| process.serf.running && process.ip == ip && !process.leaving && is_reachable;
        if let Some(process) = self.dkron[suspect].as_mut().filter(can_refute) {
            process.serf.members[ordinal].incarnation = now;
            process.serf.has_updates = true;
        }
    }

    /// Runs one round of failure detection and gossip in every dkron process.
    pub fn tick_gossip(&mut self) {
        for slot in 0..self.dkron.len() {
            if self.serf_process(slot).is_none() {
                continue;
            }
            self.probe_members(slot);
            let Some(process) = self.dkron[slot].as_mut() else { continue };
            let has_updates = std::mem::take(&mut process.serf.has_updates);
            if process.serf.next_sync_at <= self.now {
                self.sync_with_random_members(slot);
            }
            if has_updates {
                self.broadcast(slot);
            }
        }
    }

    /// Sends the member list of the pod `slot` to every member that it believes to be alive.
    pub fn broadcast(&mut self, slot: Slot) {
        for ordinal in 0..MAX_REPLICAS {
            self.gossip_to(slot, ordinal);
        }
    }

    fn gossip_to(&mut self, slot: Slot, ordinal: usize) {
        let Some(entry) = self.serf_process(slot).map(|process| process.serf.members[ordinal]) else { return };
        if ordinal == ordinal_of(slot) || entry.status != SerfStatus::Alive {
            return;
        }
        if let Some(peer) = self.reachable_slot_at(slot, entry.ip).filter(|peer| set_of(*peer) == set_of(slot)) {
            self.push_members(slot, peer);
        }
    }

    /// Exchanges member lists with one alive member, and tries to reconnect to one failed member at its last address.
    ///
    /// Reconnecting to an address that now belongs to a pod of another StatefulSet is not modelled, because no wrapper
    /// can prevent it.
    fn sync_with_random_members(&mut self, slot: Slot) {
        let next_sync_at = self.now + self.random.between(10_000, 30_000);
        let Some(process) = self.dkron[slot].as_mut() else { return };
        process.serf.next_sync_at = next_sync_at;
        let members = process.serf.members;
        for status in [SerfStatus::Alive, SerfStatus::Failed] {
            let is_candidate = |ordinal: &usize| members[*ordinal].status == status && *ordinal != ordinal_of(slot);
            let mut candidates = (0..MAX_REPLICAS).filter(is_candidate);
            let count = candidates.clone().count();
            let choice = if count == 0 { 0 } else { self.random.index(count) };
            if let Some(ordinal) = candidates.nth(choice) {
                let peer = slot_of(set_of(slot), ordinal);
                let is_at_known_ip = self.serf_process(peer).is_some_and(|process| process.ip == members[ordinal].ip);
                if is_at_known_ip && self.can_reach(slot, peer) {
                    self.push_pull(slot, peer);
                }
            }
        }
    }

    /// Probes all members. One that does not answer is first suspected, and later declared failed.
    fn probe_members(&mut self, slot: Slot) {
        let Some(process) = &self.dkron[slot] else { return };
        let members = process.serf.members;
        for (ordinal, entry) in members.iter().enumerate() {
            let is_probed = matches!(entry.status, SerfStatus::Alive | SerfStatus::Leaving);
            if ordinal == ordinal_of(slot) || !is_probed {
                continue;
            }
            let answers = self.answers_probe(slot, ordinal, entry.ip, &members);
            let is_unchanged = if answers { entry.fail_at == 0 } else { entry.fail_at > self.now };
            if is_unchanged {
                continue;
            }
            let suspect_at = self.now + self.random.between(300, 2_200);
            let fail_at = self.now + self.random.between(4_000, 9_500);
            let name_free_at = self.now + self.random.between(30_000, 35_000);
            let Some(process) = self.dkron[slot].as_mut() else { return };
            let known = &mut process.serf.members[ordinal];
            if answers {
                known.suspect_at = 0;
                known.fail_at = 0;
            } else if known.fail_at == 0 {
                known.suspect_at = suspect_at;
                known.fail_at = fail_at;
            } else {
                known.status = SerfStatus::Failed;
                known.name_free_at = name_free_at;
            }
        }
    }

    /// Whether the member `ordinal` at `ip` answers a probe, either directly or through another member.
    fn answers_probe(&self, from: Slot, ordinal: usize, ip: Ip, members: &[MemberEntry; MAX_REPLICAS]) -> bool {
        // In reality, a server of another StatefulSet that has the same name and has taken over the address would
        // answer the probe too. That is not modelled, because no wrapper can prevent it.
        let is_member = |slot: &Slot| ordinal_of(*slot) == ordinal && set_of(*slot) == set_of(from);
        let target = self.slot_at(ip).filter(|slot| is_member(slot) && self.serf_process(*slot).is_some());
        let Some(target) = target else { return false };
        let can_relay = |relay: Slot| {
            relay != from && relay != target && self.can_reach(from, relay) && self.can_reach(relay, target)
        };
        let is_relay =
            |entry: &MemberEntry| entry.status == SerfStatus::Alive && self.slot_at(entry.ip).is_some_and(can_relay);
        self.can_reach(from, target) || members.iter().any(is_relay)
    }

    /// Holds Serf's vote on a name conflict: the server `slot` asks the other members which address they have for its
    /// name. Unless a majority of the responses has the server's own address, its Serf shuts down.
    pub fn resolve_name_conflict(&mut self, slot: Slot) {
        let Some(process) = self.serf_process(slot) else { return };
        let own_ordinal = ordinal_of(slot);
        // The server votes for itself.
        let mut responses = 1;
        let mut votes = 1;
        for (ordinal, entry) in process.serf.members.iter().enumerate() {
            if ordinal == own_ordinal || entry.status != SerfStatus::Alive {
                continue;
            }
            let peer = self.reachable_slot_at(slot, entry.ip).filter(|peer| set_of(*peer) == set_of(slot));
            let Some(peer_process) = peer.and_then(|peer| self.serf_process(peer)) else { continue };
            let response = peer_process.serf.members[own_ordinal];
            if response.status != SerfStatus::Unknown {
                responses += 1;
                votes += u32::from(response.ip == process.ip);
            }
        }
        let Some(process) = self.dkron[slot].as_mut() else { return };
        process.serf.name_vote_pending = false;
        if votes < responses / 2 + 1 {
            process.serf.running = false;
            process.serf.is_zombie = true;
            self.coverage.count(Counter::Zombie);
            self.trace(|| format!("dkron {slot} loses a Serf name conflict and becomes a zombie"));
        }
    }

    /// Passes Serf's join events to dkron, which may then bootstrap. During startup the events are kept for later.
    pub fn deliver_join_events(&mut self, slot: Slot) {
        let Some(process) = self.dkron[slot].as_mut() else { return };
        if process.stage < Stage::Started {
            process.serf.join_events_pending = true;
        } else {
            self.maybe_bootstrap(slot);
        }
    }
}
