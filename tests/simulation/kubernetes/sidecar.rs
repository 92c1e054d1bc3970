//! A model of the sidecar, which passes the StatefulSet's state to the wrapper in `desired.json`.

use dkron_ha::common::protocol::desired::{DesiredPod, DesiredState};

use crate::names::{Slot, ip_addr, ordinal_of, set_of};
use crate::world::{Event, World};

use super::Pod;

/// The interval, in milliseconds, at which the sidecar rewrites `desired.json` even if nothing has changed.
const REWRITE_INTERVAL: u64 = 10_000;

impl World {
    /// Makes each sidecar of the StatefulSet `set` write `desired.json` after a random delay, because the set or its
    /// pods changed.
    pub fn notify_sidecars(&mut self, set: usize) {
        for slot in Self::slots(set) {
            let Some(pod) = self.pods[slot].as_mut().filter(|pod| !pod.desired_write_pending) else { continue };
            pod.desired_write_pending = true;
            let uid = pod.uid;
            let delay = self.random.between(50, 1_200);
            self.enqueue(delay, Event::WriteDesired { slot: slot as u8, uid, periodic: false });
        }
    }

    /// Writes `desired.json` unless the pod's sidecar is down.
    pub fn write_desired(&mut self, slot: Slot, uid: u32, periodic: bool) {
        let now = self.now;
        let is_active_voter = self.is_active_voter(slot);
        let Some(pod) = self.pods[slot].as_mut().filter(|pod| pod.uid == uid) else { return };
        if !periodic {
            pod.desired_write_pending = false;
        }
        // If the StatefulSet was deleted without its pods, the sidecar has no state to report and writes nothing.
        if pod.sidecar_down_until <= now && !self.sets[set_of(slot)].orphaned {
            pod.formed |= is_active_voter;
            let desired = self.desired_state(slot);
            let mut read_at = now + self.random.between(1, 900);
            if let Some(pod) = self.pods[slot].as_mut() {
                pod.desired_file = Some((desired.clone(), now));
                // Keep the wrapper's reads of `desired.json` in order, so that it never sees an older version after a
                // newer one.
                read_at = read_at.max(pod.desired_read_at);
                pod.desired_read_at = read_at;
            }
            self.send_desired(slot, read_at - now, desired, now);
        }
        if periodic {
            self.enqueue(REWRITE_INTERVAL, Event::WriteDesired { slot: slot as u8, uid, periodic });
        }
    }

    fn desired_state(&mut self, slot: Slot) -> DesiredState {
        let set = &self.sets[set_of(slot)];
        let mut pods = Vec::with_capacity(set.replicas);
        for pod_slot in Self::slots(set_of(slot)) {
            let Some(pod) = self.pods[pod_slot].as_ref() else { continue };
            pods.push(DesiredPod {
                name: self.names.nodes[ordinal_of(pod_slot)].clone(),
                uid: self.names.uid(pod.uid),
                ip: Some(ip_addr(pod.ip)),
                deleting: pod.is_terminating(),
                formed: pod.formed,
            });
        }
        let is_terminating = self.pods[slot].as_ref().is_some_and(Pod::is_terminating);
        DesiredState {
            replicas: set.replicas as u32,
            ordinals_start: set.first_ordinal as u32,
            set_uid: self.names.uids[set.uid as usize].clone(),
            set_deleting: set.deleting,
            ordered_ready: set.ordered_ready,
            grace_seconds: is_terminating.then_some(self.params.grace_seconds),
            backup_off: false,
            pods,
        }
    }
}
