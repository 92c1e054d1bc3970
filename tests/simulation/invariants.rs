//! The invariants that must hold throughout a simulation run, and the check that the cluster recovers after the
//! injected failures have ended.
//!
//! Only outcomes that users would notice are checked, and not how the wrappers achieve them.

use std::fmt;

use dkron_ha::common::protocol::state::Phase;

use crate::coverage::{Counter, Recovery};
use crate::driver::node_clock;
use crate::kubernetes::PodKind;
use crate::names::{MAIN_SET, MAX_REPLICAS, SLOT_COUNT, Slot, bit, ordinal_of, set_of, slot_of};
use crate::schedule::Operation;
use crate::world::World;

/// A cluster that has not reached its desired state (see `World::is_settled`) this many milliseconds after the injected
/// failures ended counts as needing manual recovery.
const RECOVERY_TIMEOUT: u64 = 180_000;
/// Replaces `RECOVERY_TIMEOUT` if dkron's leader reconciles the Raft configuration only once a minute. Recovery then
/// takes longer, because each server in a rolling restart has to wait for the next reconcile to become a voter again.
const SLOW_RECOVERY_TIMEOUT: u64 = 540_000;
/// A cluster has recovered once it has stayed in its desired state (see `World::is_settled`) for this many
/// milliseconds.
const MIN_SETTLED_TIME: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ViolationKind {
    /// One StatefulSet has two Raft clusters, or two StatefulSets share one.
    SplitBrain,
    /// Committed log entries were lost although most disks survived.
    EntriesLost,
    /// A server that is ready or leads has applied other entries than the committed ones.
    Diverged,
    /// The cluster needs manual recovery, but no wrapper reports a `DKHA-` code.
    SilentFailure,
    /// A wrapper has waited for over ten seconds without saying for what.
    SilentWait,
    /// A wrapper has processed so many inputs that it must be in an endless loop.
    EndlessLoop,
}

impl fmt::Display for ViolationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SplitBrain => "split brain",
            Self::EntriesLost => "committed entries lost",
            Self::Diverged => "a server has applied other entries than the committed ones",
            Self::SilentFailure => "manual recovery is needed, but no wrapper reports a DKHA code",
            Self::SilentWait => "a long wait has no explanation",
            Self::EndlessLoop => "endless loop",
        })
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub kind: ViolationKind,
    pub details: String,
    pub at: u64,
}

impl World {
    /// Records an invariant violation, unless an earlier one has already been recorded in this run.
    pub fn record_violation(&mut self, kind: ViolationKind, details: impl FnOnce() -> String) {
        if self.violation.is_none() {
            let details = details();
            self.trace(|| format!("VIOLATION: {kind}: {details}"));
            self.violation = Some(Violation { kind, details, at: self.now });
        }
    }

    /// Checks that a newly elected leader leads its StatefulSet's only cluster, and has all committed entries.
    pub fn check_new_leader(&mut self, slot: Slot) {
        let set = set_of(slot);
        let log = self.volumes[slot].log;
        let cluster = self.clusters[log.cluster as usize - 1].clone();
        if cluster.set != set {
            return self.record_violation(ViolationKind::SplitBrain, || {
                format!("server {slot} leads a cluster of the other StatefulSet")
            });
        }
        let belongs_to_other_cluster = |peer: &Slot| {
            let number = self.volumes[*peer].log.cluster;
            let peer_cluster = number.checked_sub(1).map(|index| &self.clusters[index as usize]);
            number != log.cluster && peer_cluster.is_some_and(|other| other.has_had_leader && !other.is_lost)
        };
        if let Some(peer) = Self::slots(set).find(belongs_to_other_cluster) {
            return self.record_violation(ViolationKind::SplitBrain, || {
                format!(
                    "server {slot} leads cluster {}, but the disk of server {peer} has another cluster",
                    log.cluster
                )
            });
        }
        if log.last_entry() < cluster.committed && !cluster.is_lost {
            self.record_violation(ViolationKind::EntriesLost, || {
                format!(
                    "server {slot} was elected with a log that ends at {:?}, but {:?} was committed",
                    log.last_entry(),
                    cluster.committed
                )
            });
        }
    }

    /// Checks that each server that leads, or is ready and follows a leader, has applied exactly the committed entries.
    /// The model applies an entry as soon as it is committed, so only a wrong entry can make a difference.
    pub fn check_applied_entries(&mut self) {
        for slot in 0..SLOT_COUNT {
            let Some(process) = self.dkron[slot].as_ref().filter(|process| process.raft.leader.is_some()) else {
                continue;
            };
            let cluster = &self.clusters[self.volumes[slot].log.cluster as usize - 1];
            let applied = process.applied;
            if !cluster.is_lost && !cluster.has_committed(applied) && (self.is_leader(slot) || self.is_ready(slot)) {
                self.record_violation(ViolationKind::Diverged, || format!("server {slot} has applied {applied:?}"));
            }
        }
    }

    /// Called when a wrapper is about to stop its dkron. Increments a coverage counter if the stop leaves the cluster
    /// without a quorum.
    pub fn count_quorum_loss(&mut self, slot: Slot) {
        let set = set_of(slot);
        let Some(leader) = self.leader(set).filter(|_| self.is_raft_running(slot)) else { return };
        let voters = self.volumes[leader].log.voters;
        let running = voters.ordinals().filter(|ordinal| self.is_raft_running(slot_of(set, *ordinal))).count() as u32;
        if voters.contains(ordinal_of(slot)) && running == voters.quorum() && voters.quorum() > 1 {
            self.coverage.count(Counter::QuorumLostByStop);
        }
    }

    /// Ends all failures. The network, nodes and sidecars work again, deleted StatefulSets are recreated, and a set
    /// with zero replicas is scaled up. Pods without a compatible wrapper are replaced.
    pub fn heal(&mut self) {
        let now = self.now;
        self.trace(|| "all failures end".to_owned());
        self.healed_at = Some(now);
        self.network.heal();
        self.adopt_orphans();
        for set in &mut self.sets {
            set.node_down_until = [0; MAX_REPLICAS];
            set.pod_kinds = [self.params.final_kind; MAX_REPLICAS];
            set.deleting &= set.recreate_at != 0;
            if set.replicas == 0 {
                set.replicas = set.initial_size;
            }
        }
        for slot in 0..SLOT_COUNT {
            if let Some(pod) = self.pods[slot].as_mut() {
                pod.sidecar_down_until = pod.sidecar_down_until.min(now);
                if matches!(pod.kind, PodKind::OtherProtocol | PodKind::Uninjected) {
                    self.delete_pod(slot);
                }
            }
        }
    }

    /// After [`Self::heal`], finishes the run once the cluster has recovered or the recovery timeout has passed.
    pub fn check_recovery(&mut self) {
        let Some(healed_at) = self.healed_at else { return };
        let now = self.now;
        self.follow_advice_to_scale();
        if (0..self.sets.len()).all(|set| self.sets[set].uid == 0 || self.is_settled(set)) {
            let settled_since = *self.settled_since.get_or_insert(now);
            if now - settled_since >= MIN_SETTLED_TIME {
                self.finished = true;
                self.coverage.count(Counter::Recovered);
                self.coverage.slowest_recovery =
                    Recovery { duration: settled_since.saturating_sub(healed_at), seed: 0 };
            }
            return;
        }
        self.settled_since = None;
        // Restart the recovery timeout while the cluster has one of two valid reasons to wait. First, a server may
        // delay its shutdown for its whole grace period to preserve quorum, and Kubernetes does not create the pods
        // that depend on its exit until then. Second, a deleted StatefulSet cannot recover until it is recreated.
        let delays_shutdown = |slot: Slot| {
            let wrapper = self.wrappers[slot].as_ref();
            wrapper.is_some_and(|wrapper| wrapper.machine.state(node_clock(slot, now)).phase == Phase::Holding)
        };
        if self.sets.iter().any(|set| set.deleting) || (0..SLOT_COUNT).any(delays_shutdown) {
            self.recovery_blocked_at = now;
        }
        let timeout = if self.params.reconcile_interval > 2_000 { SLOW_RECOVERY_TIMEOUT } else { RECOVERY_TIMEOUT };
        if now - healed_at.max(self.recovery_blocked_at) > timeout {
            self.finished = true;
            self.needs_manual_recovery = true;
            self.coverage.count(Counter::NeedsManualRecovery);
            self.check_failure_is_reported();
        }
    }

    /// Acts as an administrator whose wrappers ask for more replicas: scales up, waits, and scales down again.
    fn follow_advice_to_scale(&mut self) {
        let advice =
            |slot: Slot| self.wrappers[slot].as_ref()?.machine.state(node_clock(slot, self.now)).required_replicas;
        let current = self.sets[MAIN_SET].replicas;
        let replicas = match Self::slots(MAIN_SET).filter_map(advice).max().map(|replicas| replicas as usize) {
            Some(required) if required > current => {
                self.coverage.count(Counter::ScaledUpForQuorum);
                self.intended_replicas.get_or_insert(current);
                Some(required)
            }
            _ if self.is_settled(MAIN_SET) => self.intended_replicas.take(),
            _ => None,
        };
        if let Some(replicas) = replicas {
            self.recovery_blocked_at = self.now;
            self.apply(&Operation::Scale(replicas));
        }
    }

    /// Checks that, in a cluster that needs manual recovery, at least one wrapper shows a `DKHA-` error code in its
    /// state.
    fn check_failure_is_reported(&mut self) {
        let describe = |slot: Slot| {
            let state = self.wrappers[slot].as_ref()?.machine.state(node_clock(slot, self.now));
            Some(format!("wrapper {slot}: phase {:?}, disk {:?}: {}", state.phase, state.disk, state.reason?))
        };
        let reports: Vec<String> = (0..SLOT_COUNT).filter_map(describe).collect();
        self.trace(|| reports.join("\n          "));
        let has_code = reports.iter().any(|report| report.contains("DKHA-"));
        if !has_code {
            self.record_violation(ViolationKind::SilentFailure, || reports.join("; "));
        }
    }

    /// Whether the StatefulSet `set` is in its desired state.
    ///
    /// It must have exactly one leader, and no dkron that keeps running after its Serf has lost a name conflict.
    /// Exactly the desired pods must exist, be ready, and be voters at their current addresses.
    pub fn is_settled(&self, set: usize) -> bool {
        let mut leader = None;
        let mut desired_mask = 0;
        for slot in Self::slots(set) {
            let is_desired = self.is_desired(slot);
            if is_desired != self.pods[slot].is_some() {
                return false;
            }
            if is_desired {
                if !self.is_ready(slot) || !self.is_active_voter(slot) {
                    return false;
                }
                desired_mask |= bit(ordinal_of(slot));
            }
            let Some(process) = self.dkron[slot].as_ref() else { continue };
            let is_second_leader = process.raft.is_leader && leader.is_some();
            if process.serf.is_zombie || is_second_leader {
                return false;
            }
            leader = leader.or(process.raft.is_leader.then_some(slot));
        }
        let Some(leader) = leader else { return false };
        let voters = self.volumes[leader].log.voters;
        // Every voter but the leader must be in the Raft configuration with its current address. The leader never
        // updates its own address there.
        let has_current_ip = |ordinal: usize| {
            let current_ip = self.pods[slot_of(set, ordinal)].as_ref().map(|pod| pod.ip);
            ordinal == ordinal_of(leader) || current_ip == Some(voters.ips[ordinal])
        };
        voters.mask == desired_mask && voters.ordinals().all(has_current_ip)
    }
}
