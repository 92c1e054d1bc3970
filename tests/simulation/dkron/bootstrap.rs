//! How dkron creates its first Raft configuration with `--bootstrap-expect`, including the cases where that is unsafe.

use std::collections::BTreeMap;

use crate::coverage::Counter;
use crate::names::{Slot, ordinal_of, set_of, slot_of};
use crate::world::World;

use super::log::EntryId;
use super::serf::SerfStatus;
use super::{Cluster, DkronEvent, Log, Stage, Voters};

/// Before it bootstraps, dkron 4 asks the other servers for their Raft configuration. This is how many milliseconds it
/// waits for each server that does not answer.
const BOOTSTRAP_CHECK_TIMEOUT: u64 = 63_000;

impl World {
    /// With `--bootstrap-expect 1`, dkron bootstraps immediately unless its disk has Raft state.
    pub fn maybe_bootstrap_alone(&mut self, slot: Slot) {
        let Some(process) = self.dkron[slot].as_ref() else { return };
        if process.flags.bootstrap_expect == 1 && self.volumes[slot].log.is_empty() {
            let voters = Voters::default().with(ordinal_of(slot), process.ip);
            self.bootstrap(slot, voters);
        }
    }

    /// Called when the dkron in the pod `slot` gets a Serf join event for a server that has already set its Serf tags.
    /// That dkron then bootstraps if it knows enough servers.
    ///
    /// dkron 4 first asks those servers whether they already have a Raft configuration. dkron 3 does not.
    pub fn maybe_bootstrap(&mut self, slot: Slot) {
        let Some(process) = self.dkron[slot].as_mut() else { return };
        process.serf.join_events_pending = false;
        if process.flags.bootstrap_expect < 2 || process.stage < Stage::Started || !process.raft.running {
            return;
        }
        if !self.volumes[slot].log.is_empty() {
            process.flags.bootstrap_expect = 0;
            return;
        }
        let Some(voters) = self.initial_voters(slot) else { return };
        if self.params.dkron_3 {
            self.bootstrap(slot, voters);
            return;
        }
        let mut unreachable_count = 0;
        for ordinal in voters.ordinals() {
            let peer = self.find_raft_server(voters.ips[ordinal], ordinal).filter(|peer| self.can_reach(slot, *peer));
            match peer {
                Some(peer) if !self.volumes[peer].log.is_empty() => {
                    self.trace(|| format!("dkron {slot} does not bootstrap: server {peer} has a Raft configuration"));
                    if let Some(process) = self.dkron[slot].as_mut() {
                        process.flags.bootstrap_expect = 0;
                    }
                    return;
                }
                Some(_) => {}
                None => unreachable_count += 1,
            }
        }
        if unreachable_count == 0 {
            self.bootstrap(slot, voters);
        } else {
            self.enqueue_dkron(BOOTSTRAP_CHECK_TIMEOUT * unreachable_count, slot, DkronEvent::BootstrapCheckTimedOut);
        }
    }

    /// Returns the servers that the pod `slot` would bootstrap with, or `None` if there are too few or if they disagree
    /// on `--bootstrap-expect`. Like real dkron, this also counts Serf members that have failed or left.
    fn initial_voters(&self, slot: Slot) -> Option<Voters> {
        let process = self.dkron[slot].as_ref()?;
        let expected = process.flags.bootstrap_expect;
        let mut voters = Voters::default();
        for (ordinal, entry) in process.serf.members.iter().enumerate() {
            if entry.status == SerfStatus::Unknown || !entry.has_tags {
                continue;
            }
            if entry.expect_tag != 0 && entry.expect_tag != expected {
                return None;
            }
            voters = voters.with(ordinal, entry.ip);
        }
        (voters.count() >= expected).then_some(voters)
    }

    /// Bootstraps without knowing whether the other servers have Raft state, as dkron does if they do not answer.
    pub fn bootstrap_unchecked(&mut self, slot: Slot) {
        let Some(voters) = self.initial_voters(slot) else { return };
        if self.is_raft_running(slot) && self.volumes[slot].log.is_empty() {
            self.bootstrap(slot, voters);
        }
    }

    fn bootstrap(&mut self, slot: Slot, voters: Voters) {
        let election_delay = self.random.between(20, 900);
        let now = self.now;
        let Some(process) = self.dkron[slot].as_mut() else { return };
        process.flags.bootstrap_expect = 0;
        process.raft.election_at = now + election_delay;
        self.coverage.count(Counter::Bootstrap);
        self.trace(|| format!("dkron {slot} bootstraps with the voter mask {:b}", voters.mask));
        let set = set_of(slot);
        let cluster_index = self.find_identical_bootstrap(set, &voters).unwrap_or_else(|| {
            self.clusters.push(Cluster {
                set,
                committed: EntryId::default(),
                elected_after: BTreeMap::new(),
                initial_voters: voters,
                committed_voters: voters,
                has_had_leader: false,
                is_lost: false,
            });
            self.clusters.len() - 1
        });
        self.volumes[slot].log = Log { cluster: cluster_index as u32 + 1, term: 1, index: 1, voters, ..Log::default() };
    }

    /// Looks for an earlier bootstrap that is equivalent to one with `voters`, and whose cluster has never had a
    /// leader. Returns the index of that cluster, of which the new bootstrap becomes part.
    ///
    /// Servers that bootstrap with the same voters write the same first log entry, and so form one cluster. That holds
    /// even if a voter changed its address between the two bootstraps, because Raft identifies voters by ID and each
    /// has one vote. dkron 4 finds the moved voter through Serf. dkron 3 dials the address in the Raft configuration,
    /// so with dkron 3 the two bootstraps are only equivalent if no other pod has the voter's old or new address.
    fn find_identical_bootstrap(&self, set: usize, voters: &Voters) -> Option<usize> {
        let is_unambiguous = |earlier: &Voters, ordinal: usize| {
            let is_free_or_own = |ip| self.slot_at(ip).is_none_or(|owner| owner == slot_of(set, ordinal));
            let old_ip = earlier.ips[ordinal];
            let new_ip = voters.ips[ordinal];
            old_ip == new_ip || (is_free_or_own(old_ip) && is_free_or_own(new_ip))
        };
        self.clusters.iter().position(|cluster| {
            let all_unambiguous = || voters.ordinals().all(|ordinal| is_unambiguous(&cluster.initial_voters, ordinal));
            cluster.set == set
                && !cluster.has_had_leader
                && cluster.initial_voters.mask == voters.mask
                && (!self.params.dkron_3 || all_unambiguous())
        })
    }
}
