//! A model of the StatefulSet controller, with both pod management policies and rolling restarts.

use crate::coverage::Counter;
use crate::names::{Slot, ordinal_of, set_of};
use crate::world::{Event, World};

use super::Pod;

/// A rolling restart in progress. It replaces the pods that were created before it, highest ordinal first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RollingRestart {
    /// When the pod template was changed.
    pub started_at: u64,
}

impl World {
    pub fn reconcile_set(&mut self, set: usize) {
        if self.sets[set].uid == 0 || self.sets[set].orphaned {
            return;
        }
        if self.sets[set].deleting {
            self.delete_and_recreate_set(set);
            return;
        }
        let is_complete = self.create_missing_pods(set);
        // With the `OrderedReady` policy, the controller does not scale down while a desired pod is missing. With
        // `Parallel`, it does.
        let can_scale_down = is_complete || !self.sets[set].ordered_ready;
        if can_scale_down && self.delete_surplus_pods(set) && is_complete {
            self.advance_rolling_restart(set);
        }
    }

    /// Deletes all pods of the StatefulSet `set`. Once they are gone and the time `recreate_at` has passed, recreates
    /// the StatefulSet with a new UID.
    fn delete_and_recreate_set(&mut self, set: usize) {
        let mut all_gone = true;
        for slot in Self::slots(set) {
            all_gone &= self.pods[slot].is_none();
            self.delete_pod(slot);
        }
        if all_gone && self.now >= self.sets[set].recreate_at {
            let uid = self.new_uid();
            self.sets[set].deleting = false;
            self.sets[set].uid = uid;
        }
    }

    /// Creates the missing pods of the StatefulSet `set`. Returns whether all desired pods already existed and none is
    /// terminating. Under `OrderedReady` they must also be ready.
    fn create_missing_pods(&mut self, set: usize) -> bool {
        let ordered_ready = self.sets[set].ordered_ready;
        let mut is_complete = true;
        for slot in Self::slots(set).take(self.sets[set].replicas) {
            if self.pods[slot].is_none() {
                is_complete = false;
                if self.sets[set].node_down_until[ordinal_of(slot)] <= self.now {
                    self.create_pod(slot);
                }
            } else if self.pods[slot].as_ref().is_some_and(Pod::is_terminating) {
                is_complete = false;
            }
            if ordered_ready && !self.is_ready(slot) {
                return false;
            }
        }
        is_complete
    }

    /// Deletes the pods beyond `replicas`, highest ordinal first. Returns false if the controller has to wait for one
    /// of them to disappear, which it only does under `OrderedReady`.
    fn delete_surplus_pods(&mut self, set: usize) -> bool {
        let ordered_ready = self.sets[set].ordered_ready;
        let surplus: Vec<Slot> = Self::slots(set).skip(self.sets[set].replicas).collect();
        for slot in surplus.into_iter().rev() {
            if self.pods[slot].is_some() {
                self.delete_pod(slot);
                if ordered_ready {
                    return false;
                }
            }
        }
        true
    }

    /// Deletes the outdated pod with the highest ordinal, once all pods above it are ready.
    fn advance_rolling_restart(&mut self, set: usize) {
        let Some(restart) = self.sets[set].rolling_restart else { return };
        let desired: Vec<Slot> = Self::slots(set).take(self.sets[set].replicas).collect();
        for slot in desired.into_iter().rev() {
            if self.pods[slot].as_ref().is_some_and(|pod| pod.created_at < restart.started_at) {
                self.delete_pod(slot);
                return;
            }
            if !self.is_ready(slot) {
                return;
            }
        }
        self.sets[set].rolling_restart = None;
    }

    /// Returns an unused UID, and adds its string form to `Names::uids`.
    pub fn new_uid(&mut self) -> u32 {
        self.last_id += 1;
        self.names.uid(self.last_id);
        self.last_id
    }

    fn create_pod(&mut self, slot: Slot) {
        let uid = self.new_uid();
        self.add_idle_pod(slot, uid);
        let start_delay = self.random.between(300, self.params.max_start_delay.max(400));
        self.enqueue(start_delay, Event::StartContainer { slot: slot as u8, uid });
        self.enqueue(start_delay + 500, Event::WriteDesired { slot: slot as u8, uid, periodic: true });
        self.notify_sidecars(set_of(slot));
    }

    /// Adds a pod with an IP address, without starting its containers.
    pub fn add_idle_pod(&mut self, slot: Slot, uid: u32) {
        let (ip, is_reused) = self.network.allocate(slot);
        if is_reused {
            self.coverage.count(Counter::AddressReused);
        }
        let dns_published_at = self.now + self.random.between(100, 2_000);
        self.trace(|| format!("pod {slot} is created with address {ip}"));
        self.pods[slot] = Some(Pod {
            uid,
            ip,
            created_at: self.now,
            dns_published_at,
            kind: self.sets[set_of(slot)].pod_kinds[ordinal_of(slot)],
            deletion_deadline: None,
            kill_deadline: None,
            container_running: false,
            restart_count: 0,
            sidecar_down_until: 0,
            desired_read_at: 0,
            desired_write_pending: false,
            desired_file: None,
            formed: false,
            loses_disk: false,
            liveness_failures: 0,
        });
    }

    /// Deletes a pod gracefully. Does nothing if the pod is missing or already terminating.
    pub fn delete_pod(&mut self, slot: Slot) {
        let grace_period = self.params.grace_seconds * 1_000;
        let now = self.now;
        let Some(pod) = self.pods[slot].as_mut().filter(|pod| !pod.is_terminating()) else { return };
        pod.deletion_deadline = Some(now + grace_period);
        let uid = pod.uid;
        let container_running = pod.container_running;
        self.coverage.count(Counter::PodDeleted);
        self.trace(|| format!("pod {slot} is deleted"));
        if container_running {
            let delay = self.random.between(10, 150);
            self.enqueue(delay, Event::TerminateContainer { slot: slot as u8, uid });
            self.enqueue(grace_period, Event::GracePeriodEnd { slot: slot as u8, uid });
        } else {
            self.enqueue(50, Event::RemovePod { slot: slot as u8, uid });
        }
        self.notify_sidecars(set_of(slot));
    }
}
