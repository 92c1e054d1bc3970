//! What people notice of a schedule: two clusters, entries that are lost, the time without a leader, and that somebody has to come.
//! How the wrappers went about it is not judged.

use std::fmt;

use dkron_ha::common::protocol::state::Phase;

use crate::coverage::Seen;
use crate::driver::clock;
use crate::kubernetes::{Kind, Pod};
use crate::names::{PLACES, SLOTS, Slot, bit, place_of, set_of, slot_of};
use crate::world::World;

/// What harms people.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Harm {
    /// A set has two clusters, or two sets have one.
    TwoClusters,
    /// Committed entries are gone although most disks are there.
    EntriesLost,
    /// Somebody has to come, and no server says so with a code.
    Untold,
    /// A wrapper does not come to rest.
    Loop,
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TwoClusters => "two clusters",
            Self::EntriesLost => "committed entries lost",
            Self::Untold => "a person has to come, and is not told",
            Self::Loop => "endless loop",
        })
    }
}

/// How somebody was harmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Harmed {
    /// By what.
    pub what: Harm,
    /// How.
    pub why: String,
    /// When, milliseconds.
    pub at: u64,
}

/// Once the world has healed all is to be well within this time, milliseconds. Else a person has to come.
const BOUND: u64 = 180_000;
/// The same where the leader looks through serf's members each minute only: each server of a rolling restart waits for that.
const SLOW_BOUND: u64 = 540_000;
/// It has to stay well for so long.
const STAYS: u64 = 2_000;

impl World {
    /// Somebody is harmed: the first one counts.
    pub fn harm(&mut self, what: Harm, why: impl FnOnce() -> String) {
        if self.harmed.is_none() {
            let why = why();
            self.note(|| format!("HARM: {what}: {why}"));
            self.harmed = Some(Harmed { what, why, at: self.now });
        }
    }

    /// Somebody was elected.
    pub fn judge_leader(&mut self, slot: Slot) {
        let set = set_of(slot);
        let log = self.volumes[slot].log;
        let cluster = self.clusters[log.genesis as usize - 1];
        if cluster.set != set {
            return self.harm(Harm::TwoClusters, || format!("server {slot} leads a cluster of the other set"));
        }
        let holds_another = |at: &Slot| {
            let genesis = self.volumes[*at].log.genesis;
            let other = genesis.checked_sub(1).map(|index| &self.clusters[index as usize]);
            genesis != log.genesis && other.is_some_and(|other| other.led && !other.dead)
        };
        if let Some(other) = Self::places(set).find(holds_another) {
            return self.harm(Harm::TwoClusters, || {
                format!("server {slot} leads cluster {}, and the disk of {other} holds another", log.genesis)
            });
        }
        if log.end() < cluster.committed && !cluster.dead {
            self.harm(Harm::EntriesLost, || {
                format!("server {slot} leads with {:?}, {:?} was committed", log.end(), cluster.committed)
            });
        }
    }

    /// A wrapper takes its dkron out: counted where that leaves the others without a majority for a moment.
    pub fn note_going(&mut self, slot: Slot) {
        let set = set_of(slot);
        let Some(leader) = self.leader(set).filter(|_| self.runs_raft(slot)) else { return };
        let servers = self.volumes[leader].log.servers;
        let voters = servers.places().filter(|place| self.runs_raft(slot_of(set, *place))).count() as u32;
        if servers.has(place_of(slot)) && voters == servers.majority() && servers.majority() > 1 {
            self.seen.count(Seen::QuorumLost);
        }
    }

    /// No more faults: everybody reaches everybody, nodes and label updaters live, and all pods have a wrapper that the others understand.
    pub fn heal(&mut self) {
        let now = self.now;
        self.note(|| "the world heals".to_owned());
        self.healed_at = Some(now);
        self.network.heal();
        self.adopt();
        for set in &mut self.sets {
            set.down_until = [0; PLACES];
            set.kinds = [self.params.last; PLACES];
            set.deleting &= set.anew_at != 0;
            if set.replicas == 0 {
                set.replicas = set.size;
            }
        }
        for slot in 0..SLOTS {
            if let Some(pod) = self.pods[slot].as_mut() {
                pod.updater_dead_until = pod.updater_dead_until.min(now);
                if matches!(pod.kind, Kind::Foreign | Kind::Plain) {
                    self.delete_pod(slot);
                }
            }
        }
    }

    /// Looks whether all is well by now, or ought to be.
    pub fn judge_progress(&mut self) {
        let Some(healed) = self.healed_at else { return };
        let now = self.now;
        if (0..2).all(|set| self.sets[set].uid == 0 || self.is_settled(set)) {
            let since = *self.settled_since.get_or_insert(now);
            if now - since >= STAYS {
                self.over = true;
                self.seen.count(Seen::Settled);
                self.seen.slowest = (since.saturating_sub(healed), 0);
            }
            return;
        }
        self.settled_since = None;
        // A server that holds for others may use its grace period up; only then Kubernetes makes those that wait for it. Neither does
        // anybody do anything while a set is deleted, before it is made anew.
        let holds = |slot: Slot| {
            let wrapper = self.wrappers[slot].as_ref();
            wrapper.is_some_and(|wrapper| wrapper.procedure.state(clock(slot, now)).phase == Phase::Holding)
        };
        if self.sets.iter().any(|set| set.deleting) || (0..SLOTS).any(holds) {
            self.held_until = now;
        }
        let bound = if self.params.reconcile_interval > 2_000 { SLOW_BOUND } else { BOUND };
        if now - healed.max(self.held_until) > bound {
            self.over = true;
            self.needs_person = true;
            self.seen.count(Seen::Person);
            self.judge_words();
        }
    }

    /// Whoever has to come finds a server that names a code.
    fn judge_words(&mut self) {
        let says = |slot: Slot| {
            let state = self.wrappers[slot].as_ref()?.procedure.state(clock(slot, self.now));
            Some(format!("{slot}: {:?} {:?}: {}", state.phase, state.disk, state.reason?))
        };
        let words: Vec<String> = (0..SLOTS).filter_map(says).collect();
        self.note(|| words.join("\n          "));
        // The first release tells it in its log alone.
        let is_first = |pod: &Pod| pod.kind == Kind::Released;
        let told = words.iter().any(|words| words.contains("DKHA-")) || self.pods.iter().flatten().any(is_first);
        if !told {
            self.harm(Harm::Untold, || words.join("; "));
        }
    }

    /// All is as Kubernetes wants it: one leader, and every wanted server a voter at its address, ready, and nobody else.
    pub fn is_settled(&self, set: usize) -> bool {
        let mut leader = None;
        let mut wanted = 0;
        for slot in Self::places(set) {
            let wants = self.is_wanted(slot);
            if wants != self.pods[slot].is_some() || wants && (!self.is_ready(slot) || !self.is_in(slot)) {
                return false;
            }
            if wants {
                wanted |= bit(place_of(slot));
            }
            let Some(process) = self.dkron[slot].as_ref() else { continue };
            if process.serf.zombie || process.raft.leads && leader.is_some() {
                return false;
            }
            leader = leader.or(process.raft.leads.then_some(slot));
        }
        let Some(leader) = leader else { return false };
        let servers = self.volumes[leader].log.servers;
        // A leader never changes its own address.
        let at = |place: usize| self.pods[slot_of(set, place)].as_ref().map(|pod| pod.ip);
        let right = |place: usize| place == place_of(leader) || at(place) == Some(servers.ips[place]);
        servers.voters == wanted && servers.places().all(right)
    }
}
