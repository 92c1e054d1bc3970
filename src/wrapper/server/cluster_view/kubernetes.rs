//! The StatefulSet and its pods, as the sidecar reports them in `desired.json`.
//!
//! The file can lag behind or be missing. What a peer's wrapper reports takes precedence over it, and so does a Serf
//! update that is newer than the file.

use std::net::IpAddr;
use std::time::Duration;

use super::{ClusterView, DesiredSnapshot, Peer, ordinal, set_name};
use crate::common::moment::Moment;
use crate::common::protocol::desired::{DesiredState, find_pod_ip};
use crate::common::protocol::state::Name;
use crate::wrapper::server::times;

impl ClusterView {
    /// Records a new `desired.json`, the sidecar's report of the StatefulSet's state. Afterwards the peers are exactly
    /// the other pods that exist or whose ordinals are within the StatefulSet's replicas.
    pub fn record_desired(&mut self, desired: DesiredState, written_at: Moment) {
        if self.has_desired_newer_than(written_at) {
            return;
        }
        // After a node's reboot, the pod's status still has the old IP. A dual-stack pod may use its other IP.
        let is_current =
            |listed: IpAddr| self.local.ip.is_none_or(|own| own == listed || own.is_ipv4() != listed.is_ipv4());
        if find_pod_ip(&desired.pods, &self.local.pod).is_some_and(is_current) {
            self.published_at.get_or_insert(self.now.at);
        }

        let mut pods: Vec<Name> = desired.pods.iter().map(|pod| pod.name.clone()).collect();
        if let Some(set) = set_name(&self.local.pod) {
            pods.extend(desired.ordinals().map(|ordinal| Name::from(format!("{set}-{ordinal}"))));
        }
        self.peers.retain(|pod, _| pods.contains(pod));
        for pod in &pods {
            self.add_peer(pod);
        }

        let owner = &mut self.marker.owner;
        if owner.set_uid.as_ref() != Some(&desired.set_uid) {
            // Remember the StatefulSet's previous UID, because a StatefulSet that was deleted and recreated on the same
            // volumes is still the same cluster.
            let previous_uid = owner.set_uid.replace(desired.set_uid.clone());
            owner.former.retain(|uid| *uid != desired.set_uid);
            owner.former.extend(previous_uid);
        }
        self.desired = Some(DesiredSnapshot { desired, written_at });
    }

    /// The sidecar's latest report of the StatefulSet's state (`desired.json`), unless it has reached the age
    /// `times::DESIRED_STATE_MAX_AGE`.
    pub fn fresh_desired(&self) -> Option<&DesiredState> {
        let snapshot = self.desired.as_ref()?;
        (self.now.at.since(snapshot.written_at) < times::DESIRED_STATE_MAX_AGE).then_some(&snapshot.desired)
    }

    /// Whether the sidecar's latest report (`desired.json`) says that the job backup is off. A stale report counts too,
    /// because the answer matters when the sidecar is dead.
    pub fn is_backup_off(&self) -> bool {
        self.desired.as_ref().is_some_and(|snapshot| snapshot.desired.backup_off)
    }

    /// Whether the sidecar's latest report of the StatefulSet's state (`desired.json`) was written after `moment`.
    pub fn has_desired_newer_than(&self, moment: Moment) -> bool {
        self.desired.as_ref().is_some_and(|snapshot| snapshot.written_at > moment)
    }

    /// Whether Kubernetes has published this pod's IP, and every peer has been polled since `desired.json` first showed
    /// that. Of two servers, the one that is published later is then sure to have found the other.
    pub fn has_polled_all_since_published(&self) -> bool {
        let Some(published_at) = self.published_at else { return false };
        self.peers().all(|peer| peer.polled_at.is_some_and(|polled_at| polled_at >= published_at))
    }

    /// The pod's IP according to the sidecar's latest report (`desired.json`), however old that report is.
    pub fn pod_ip(&self, pod: &Name) -> Option<IpAddr> {
        find_pod_ip(&self.desired.as_ref()?.desired.pods, pod)
    }

    /// Whether the pod's ordinal is within the StatefulSet's replicas, according to the sidecar's latest report
    /// (`desired.json`), however old. Before the first report arrives, this is true for the servers that the
    /// StatefulSet was created with.
    pub fn is_desired(&self, pod: &Name) -> bool {
        match &self.desired {
            Some(snapshot) => ordinal(pod).is_some_and(|ordinal| snapshot.desired.ordinals().contains(&ordinal)),
            None => self.local.peers.iter().any(|name| name.pod == *pod),
        }
    }

    pub fn is_local_desired(&self) -> bool {
        self.is_desired(&self.local.pod)
    }

    /// Whether the StatefulSet is scaled to zero or is being deleted.
    pub fn is_no_server_desired(&self) -> bool {
        self.fresh_desired().is_some_and(|desired| desired.replicas == 0 || desired.set_deleting)
    }

    /// Whether Kubernetes deletes every pod without waiting for another to stop. It may not have reached all of them yet.
    pub fn are_all_pods_deleted_together(&self) -> bool {
        self.fresh_desired()
            .is_some_and(|desired| desired.set_deleting || (desired.replicas == 0 && !desired.ordered_ready))
    }

    /// Whether the sidecar's report (`desired.json`) is not stale, and shows that the pod is outside the StatefulSet's
    /// replicas and no longer exists.
    pub fn is_scaled_away(&self, pod: &Name) -> bool {
        let Some(desired) = self.fresh_desired() else { return false };
        !self.is_desired(pod) && !desired.pods.iter().any(|existing| existing.name == *pod)
    }

    /// The sidecar's latest report (`desired.json`), if it is not stale and is newer than what Serf knows about `node`.
    /// That means that it was written after the node's entry in the local Serf member list last changed or, if there is
    /// no such entry, after the local dkron's API began to answer.
    fn desired_newer_than_gossip(&self, node: &Name) -> Option<&DesiredState> {
        let changed_at = self.serf_members.get(node).map(|tracked| tracked.since).or(self.local_serving.started_at());
        self.fresh_desired().filter(|_| changed_at.is_none_or(|changed_at| self.has_desired_newer_than(changed_at)))
    }

    /// Whether `node` should be removed from Raft because a scale-down has deleted its pod. Serf must not contradict
    /// that: the node is not alive in the local member list, and its entry has not changed since the sidecar reported
    /// the scale-down.
    pub fn is_surplus(&self, node: &Name) -> bool {
        !self.is_alive_in_local_serf(node)
            && self.desired_newer_than_gossip(node).is_some()
            && self.is_scaled_away(node)
    }

    /// Whether the peer is stopping, is about to restart, or has stopped.
    ///
    /// The phase that the peer's wrapper reports decides. If there is none, the pod's state in Kubernetes decides. If
    /// that is not known to be current either, the result is whether the peer was stopping when it last answered.
    pub fn is_stopping(&self, peer: &Peer) -> bool {
        if let Some(phase) = peer.phase() {
            return phase.is_stopping();
        }
        let pod = &peer.name.pod;
        let Some(desired) = self.desired_newer_than_gossip(pod) else { return peer.announced_shutdown };
        let is_terminating = desired.pods.iter().any(|existing| existing.name == *pod && existing.deleting);
        is_terminating || (!self.is_desired(pod) && !peer.is_serving())
    }

    /// Whether the StatefulSet uses `OrderedReady` and has yet to create a pod with a higher ordinal, which it does
    /// only once this pod is ready.
    pub fn is_blocking_next_pod(&self) -> bool {
        let Some(desired) = self.fresh_desired().filter(|desired| desired.ordered_ready && !desired.set_deleting)
        else {
            return false;
        };
        let Some(local_ordinal) = ordinal(&self.local.pod) else { return false };
        let pod_exists = |number| desired.pods.iter().any(|pod| ordinal(&pod.name) == Some(number));
        desired.ordinals().any(|number| number > local_ordinal && !pod_exists(number))
    }

    /// Whether the sidecar has read this pod after `moment`, and found that it was not being deleted. A SIGTERM at that
    /// moment had another cause, such as the shutdown of the node, and the pod's grace period may not apply.
    pub fn was_not_deleted_at(&self, moment: Moment) -> bool {
        self.desired.as_ref().is_some_and(|snapshot| {
            let is_deleting = snapshot.desired.pods.iter().any(|pod| pod.name == self.local.pod && pod.deleting);
            snapshot.written_at > moment && !is_deleting
        })
    }

    /// The time between the kubelet's SIGTERM and SIGKILL. This is the grace period of the request that deleted the
    /// pod, if the sidecar has reported one, and otherwise the value in the pod's spec.
    pub fn grace_period(&self) -> Duration {
        let deletion_grace_seconds = self.fresh_desired().and_then(|desired| desired.grace_seconds);
        deletion_grace_seconds.map_or(self.local.grace_period, Duration::from_secs)
    }
}
