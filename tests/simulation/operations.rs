//! Applies each `Operation` of a fault schedule, such as a crash, a partition or scaling, to the simulated cluster.

use crate::coverage::Counter;
use crate::dkron::LostAddress;
use crate::kubernetes::RollingRestart;
use crate::names::{MAIN_SET, Mask, Slot, ordinal_of, slots_in};
use crate::schedule::Operation;
use crate::world::World;

impl World {
    pub fn apply(&mut self, operation: &Operation) {
        self.trace(|| format!("== {operation:?}"));
        match *operation {
            Operation::KillDkron(slot) if self.dkron[slot].is_some() => {
                self.coverage.count(Counter::DkronKilled);
                self.kill_dkron(slot);
            }
            Operation::KillWrapper(slot) if self.wrappers[slot].is_some() => {
                self.coverage.count(Counter::WrapperKilled);
                self.exit_container(slot);
            }
            Operation::KillDkron(_) | Operation::KillWrapper(_) => {}
            Operation::ForceDeletePod { slot, lose_disk } => self.force_delete_pod(slot, lose_disk),
            Operation::DeletePods(slots) => slots_in(slots).for_each(|slot| self.delete_pod(slot)),
            Operation::DeletePodAndDisk(slot) => self.delete_pod_and_disk(slot),
            Operation::StopContainer(slot) => {
                self.coverage.count(Counter::ContainerStopped);
                self.stop_container(slot);
            }
            Operation::Scale(replicas) => self.scale(replicas),
            Operation::RollingRestart => {
                self.coverage.count(Counter::RollingRestart);
                self.sets[MAIN_SET].rolling_restart = Some(RollingRestart { started_at: self.now });
            }
            Operation::RecreateSet { delay } => self.recreate_set(delay),
            Operation::OrphanPods => {
                self.coverage.count(Counter::SetOrphaned);
                self.sets[MAIN_SET].orphaned = true;
            }
            Operation::AdoptOrphans => self.adopt_orphans(),
            Operation::Partition(slots) => {
                self.coverage.count(Counter::Partition);
                self.network.partition(slots);
            }
            Operation::BlockWrapperPort(slots) => {
                self.coverage.count(Counter::WrapperPortBlocked);
                self.network.wrapper_port_blocked |= slots;
            }
            Operation::HealNetwork => self.network.heal(),
            Operation::SidecarOutage { slots, duration } => self.stop_sidecars(slots, duration),
            Operation::DnsOutage { duration } => {
                self.coverage.count(Counter::DnsOutage);
                self.network.dns_down_until = self.now + duration;
            }
            Operation::NodeOutage { slot, duration } => {
                self.coverage.count(Counter::NodeOutage);
                self.sets[MAIN_SET].node_down_until[slot] = self.now + duration;
                self.force_delete_pod(slot, false);
            }
            Operation::Drain(slot) => {
                self.sets[MAIN_SET].node_down_until[slot] = u64::MAX;
                self.delete_pod(slot);
            }
            Operation::RunJob { slot, duration } => self.run_job(slot, duration),
            Operation::LoseAddress { slot, outlasts_restart } => self.lose_address(slot, outlasts_restart),
            Operation::ReplayLeave(slots) => slots_in(slots).for_each(|slot| self.replay_leave(slot)),
            Operation::SetPodKind(slots, kind) => {
                slots_in(slots).for_each(|slot| self.sets[MAIN_SET].pod_kinds[slot] = kind);
            }
        }
    }

    fn run_job(&mut self, slot: Slot, duration: u64) {
        self.coverage.count(Counter::LongJob);
        if let Some(process) = self.dkron[slot].as_mut() {
            process.busy_until = self.now + duration;
        }
    }

    fn lose_address(&mut self, slot: Slot, outlasts_restart: bool) {
        let Some(leader) = self.leader(MAIN_SET).filter(|leader| *leader != slot) else { return };
        let Some(process_id) = self.dkron[slot].as_ref().map(|process| process.id) else { return };
        if let Some(process) = self.dkron[leader].as_mut() {
            self.coverage.count(Counter::AddressLost);
            process.lost_address = Some(LostAddress { slot, process_id: (!outlasts_restart).then_some(process_id) });
        }
    }

    fn replay_leave(&mut self, slot: Slot) {
        let Some(leader) = self.leader(MAIN_SET).filter(|leader| *leader != slot) else { return };
        if let Some(process) = self.dkron[slot].as_mut() {
            self.coverage.count(Counter::LeaveReplayed);
            process.serf.members[ordinal_of(leader)].seems_leaving = true;
        }
    }

    fn scale(&mut self, replicas: usize) {
        self.coverage.count(if replicas == 0 { Counter::ScaleToZero } else { Counter::Scale });
        let set = &mut self.sets[MAIN_SET];
        // Orphaned pods have no StatefulSet to scale, so the new size applies when the set is recreated.
        if set.orphaned {
            set.pending_replicas = Some(replicas);
            return;
        }
        set.replicas = replicas;
        self.notify_sidecars(MAIN_SET);
    }

    fn recreate_set(&mut self, delay: u64) {
        self.coverage.count(Counter::SetRecreated);
        let set = &mut self.sets[MAIN_SET];
        // A StatefulSet that was deleted without its pods cannot be deleted again, so it is only recreated.
        if set.orphaned {
            return self.adopt_orphans();
        }
        set.deleting = true;
        set.recreate_at = self.now + delay;
        self.notify_sidecars(MAIN_SET);
    }

    /// If the StatefulSet under test was deleted without its pods, recreates it with a new UID so that it adopts them.
    pub fn adopt_orphans(&mut self) {
        if self.sets[MAIN_SET].orphaned {
            let uid = self.new_uid();
            let set = &mut self.sets[MAIN_SET];
            set.orphaned = false;
            set.uid = uid;
            set.replicas = set.pending_replicas.take().unwrap_or(set.replicas);
            self.notify_sidecars(MAIN_SET);
        }
    }

    fn stop_sidecars(&mut self, slots: Mask, duration: u64) {
        self.coverage.count(Counter::SidecarOutage);
        for slot in slots_in(slots) {
            if let Some(pod) = self.pods[slot].as_mut() {
                pod.sidecar_down_until = self.now + duration;
            }
        }
    }

    fn delete_pod_and_disk(&mut self, slot: Slot) {
        self.coverage.count(Counter::DiskLost);
        if let Some(pod) = self.pods[slot].as_mut() {
            pod.loses_disk = true;
        }
        self.delete_pod(slot);
    }

    fn force_delete_pod(&mut self, slot: Slot, lose_disk: bool) {
        let Some(uid) = self.pods[slot].as_ref().map(|pod| pod.uid) else { return };
        self.coverage.count(Counter::PodForceDeleted);
        self.remove_pod(slot, uid);
        if lose_disk {
            self.coverage.count(Counter::DiskLost);
            self.lose_disk(slot);
        }
    }
}
