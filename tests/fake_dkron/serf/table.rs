//! A node's table of Serf members, and the rules for merging gossip into it.
//!
//! This module does no I/O, and takes the time as an argument.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::member::{Member, Status};

/// How long the name of a dead member stays bound to its address. Until then, no node at another address can use it.
const NAME_RELEASE_DELAY: Duration = Duration::from_secs(30);

const LOCAL_ENTRY_MISSING: &str = "the member table must always contain the local node";

/// A member's state in the failure detector. If two records of a member have the same incarnation number, the one whose
/// variant is declared later in this enum wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Liveness {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// What nodes gossip about one member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberRecord {
    pub name: String,
    pub ip: IpAddr,
    pub port: u16,
    pub tags: BTreeMap<String, String>,
    /// The record's version. Only the member increases it, when it changes its record or refutes a suspicion.
    pub incarnation: u64,
    pub liveness: Liveness,
    /// Whether the member has announced that it is about to leave.
    pub is_leaving: bool,
}

impl MemberRecord {
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port)
    }

    fn to_member(&self) -> Member {
        let status = match self.liveness {
            Liveness::Alive | Liveness::Suspect if self.is_leaving => Status::Leaving,
            Liveness::Alive | Liveness::Suspect => Status::Alive,
            Liveness::Left if self.is_leaving => Status::Left,
            Liveness::Dead | Liveness::Left => Status::Failed,
        };
        Member { name: self.name.clone(), ip: self.ip, port: self.port, tags: self.tags.clone(), status }
    }
}

struct Entry {
    record: MemberRecord,
    /// When the member's liveness last changed.
    changed_at: Instant,
    /// Whether the member failed or left at least [`NAME_RELEASE_DELAY`] ago, so that another node may use its name.
    is_name_released: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    Join,
    Update,
    Leave,
    Failed,
    /// A failed member was removed from the member list.
    Reap,
}

#[derive(Debug)]
pub struct MemberEvent {
    pub kind: EventKind,
    pub member: Member,
}

/// The effects of a change to the member list: member events, and possibly a name conflict.
#[derive(Debug, Default)]
pub struct MergeOutcome {
    pub events: Vec<MemberEvent>,
    /// Whether a live node at another address uses the local node's name.
    pub has_name_conflict: bool,
}

impl MergeOutcome {
    pub fn from_events(events: Vec<MemberEvent>) -> Self {
        Self { events, has_name_conflict: false }
    }
}

/// All known members by name, including the local node.
pub struct MemberTable {
    local_name: String,
    entries: BTreeMap<String, Entry>,
}

impl MemberTable {
    pub fn new(local: MemberRecord, now: Instant) -> Self {
        let local_name = local.name.clone();
        let entry = Entry { record: local, changed_at: now, is_name_released: false };
        let entries = BTreeMap::from([(local_name.clone(), entry)]);
        Self { local_name, entries }
    }

    pub fn local_member(&self) -> Member {
        self.members().into_iter().find(|member| member.name == self.local_name).expect(LOCAL_ENTRY_MISSING)
    }

    pub fn members(&self) -> Vec<Member> {
        self.entries.values().map(|entry| entry.record.to_member()).collect()
    }

    /// The member records to send to other nodes. Members that failed or left so long ago that another node may use
    /// their name are left out.
    pub fn records_to_gossip(&self) -> Vec<MemberRecord> {
        self.entries.values().filter(|entry| !entry.is_name_released).map(|entry| entry.record.clone()).collect()
    }

    pub fn all_records(&self) -> Vec<MemberRecord> {
        self.entries.values().map(|entry| entry.record.clone()).collect()
    }

    pub fn address_of(&self, name: &str) -> Option<SocketAddr> {
        self.entries.get(name).map(|entry| entry.record.address())
    }

    /// The other members that are alive or suspect.
    pub fn live_peers(&self) -> Vec<MemberRecord> {
        let is_live_peer =
            |entry: &&Entry| entry.record.name != self.local_name && entry.record.liveness < Liveness::Dead;
        self.entries.values().filter(is_live_peer).map(|entry| entry.record.clone()).collect()
    }

    /// Changes the local node's record, and increases its incarnation so that other nodes accept the change.
    pub fn update_local(&mut self, now: Instant, update: impl FnOnce(&mut MemberRecord)) -> MemberEvent {
        let entry = self.entries.get_mut(&self.local_name).expect(LOCAL_ENTRY_MISSING);
        entry.record.incarnation += 1;
        update(&mut entry.record);
        entry.changed_at = now;
        let kind = if entry.record.liveness == Liveness::Left { EventKind::Leave } else { EventKind::Update };
        MemberEvent { kind, member: entry.record.to_member() }
    }

    /// Marks a member as suspect after a failed probe, or as dead after the suspicion timeout.
    pub fn downgrade(&mut self, name: &str, liveness: Liveness, now: Instant) -> MergeOutcome {
        let Some(entry) = self.entries.get(name) else { return MergeOutcome::default() };
        let record = MemberRecord { liveness, ..entry.record.clone() };
        self.merge(&record, now)
    }

    /// The names of the members that have been suspect for `timeout` without refuting it.
    pub fn expired_suspects(&self, timeout: Duration, now: Instant) -> Vec<String> {
        let is_expired = |entry: &&Entry| {
            entry.record.liveness == Liveness::Suspect && now.duration_since(entry.changed_at) >= timeout
        };
        self.entries.values().filter(is_expired).map(|entry| entry.record.name.clone()).collect()
    }

    /// Makes the names of members that failed or left at least [`NAME_RELEASE_DELAY`] ago available to other nodes, and
    /// removes members that failed at least `reconnect_timeout` ago. Returns an event for each removed member.
    pub fn reap(&mut self, reconnect_timeout: Duration, now: Instant) -> Vec<MemberEvent> {
        for entry in self.entries.values_mut() {
            let is_gone = entry.record.liveness >= Liveness::Dead && entry.record.name != self.local_name;
            entry.is_name_released |= is_gone && now.duration_since(entry.changed_at) >= NAME_RELEASE_DELAY;
        }
        let mut events = Vec::new();
        self.entries.retain(|name, entry| {
            let has_failed = entry.record.liveness == Liveness::Dead && *name != self.local_name;
            let is_expired = has_failed && now.duration_since(entry.changed_at) >= reconnect_timeout;
            if is_expired {
                events.push(MemberEvent { kind: EventKind::Reap, member: entry.record.to_member() });
            }
            !is_expired
        });
        events
    }

    /// Merges a gossiped member record into the member list. The record is ignored if it is outdated, or if its name
    /// still belongs to a member at another address.
    pub fn merge(&mut self, record: &MemberRecord, now: Instant) -> MergeOutcome {
        if record.name == self.local_name {
            return self.merge_local(record, now);
        }
        let is_alive = record.liveness == Liveness::Alive;
        let Some(entry) = self.entries.get_mut(&record.name) else {
            return if is_alive { self.add_member(record, now) } else { MergeOutcome::default() };
        };
        let has_moved = entry.record.address() != record.address();
        let is_name_free = entry.is_name_released || entry.record.liveness == Liveness::Left;
        if has_moved && !(is_alive && is_name_free) {
            return MergeOutcome::default();
        }
        let is_newer = (record.incarnation, record.liveness) > (entry.record.incarnation, entry.record.liveness);
        let reclaims_name = entry.is_name_released && is_alive;
        if !(is_newer || has_moved || reclaims_name) {
            return MergeOutcome::default();
        }
        let old = entry.record.liveness;
        let new = record.liveness;
        let event_kind = match (old, new) {
            (Liveness::Dead | Liveness::Left, Liveness::Alive) => Some(EventKind::Join),
            (_, Liveness::Left) if old != Liveness::Left && record.is_leaving => Some(EventKind::Leave),
            (_, Liveness::Dead) if old < Liveness::Dead && entry.record.is_leaving => Some(EventKind::Leave),
            (_, Liveness::Dead | Liveness::Left) if old < Liveness::Dead => Some(EventKind::Failed),
            (_, Liveness::Alive) if entry.record.tags != record.tags => Some(EventKind::Update),
            _ => None,
        };
        if old != new {
            entry.changed_at = now;
        }
        entry.record = record.clone();
        entry.is_name_released = false;
        // A member that dies after announcing that it is leaving has left, not failed.
        if old < Liveness::Dead && new == Liveness::Dead && entry.record.is_leaving {
            entry.record.liveness = Liveness::Left;
        }
        let member = entry.record.to_member();
        let event = event_kind.map(|kind| MemberEvent { kind, member });
        MergeOutcome::from_events(event.into_iter().collect())
    }

    fn add_member(&mut self, record: &MemberRecord, now: Instant) -> MergeOutcome {
        let entry = Entry { record: record.clone(), changed_at: now, is_name_released: false };
        self.entries.insert(record.name.clone(), entry);
        MergeOutcome::from_events(vec![MemberEvent { kind: EventKind::Join, member: record.to_member() }])
    }

    /// Handles a record with the local node's name.
    ///
    /// A live record with another address is a name conflict. Any other record that would override the local one is
    /// refuted with a higher incarnation, unless the local node is leaving or has left.
    fn merge_local(&mut self, record: &MemberRecord, now: Instant) -> MergeOutcome {
        let entry = self.entries.get_mut(&self.local_name).expect(LOCAL_ENTRY_MISSING);
        let local = &mut entry.record;
        if local.address() != record.address() && record.liveness == Liveness::Alive {
            return MergeOutcome { events: Vec::new(), has_name_conflict: true };
        }
        let denies_alive = record.liveness != Liveness::Alive || record.is_leaving;
        let would_override =
            record.incarnation > local.incarnation || (record.incarnation == local.incarnation && denies_alive);
        if would_override && local.liveness != Liveness::Left && !local.is_leaving {
            local.incarnation = record.incarnation + 1;
            entry.changed_at = now;
        }
        MergeOutcome::default()
    }
}
