//! The desired state of a StatefulSet, which the sidecar reads from Kubernetes and passes to the wrapper.

use std::fmt;
use std::net::IpAddr;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::state::Name;

/// The StatefulSet and its pods, as the sidecar writes them to `desired.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DesiredState {
    /// The StatefulSet's `spec.replicas`.
    pub replicas: u32,
    /// The StatefulSet's `spec.ordinals.start`.
    #[serde(default)]
    pub ordinals_start: u32,
    /// The StatefulSet's UID.
    pub set_uid: Name,
    /// Whether the StatefulSet is being deleted.
    #[serde(default)]
    pub set_deleting: bool,
    /// Whether the StatefulSet's `podManagementPolicy` is `OrderedReady`.
    #[serde(default)]
    pub ordered_ready: bool,
    /// The `deletionGracePeriodSeconds` of the sidecar's own pod, once that pod is terminating.
    #[serde(default)]
    pub grace_seconds: Option<u64>,
    /// Whether the job backup is turned off, so that a stop need not wait for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backup_off: bool,
    /// All existing pods of the StatefulSet.
    pub pods: Vec<DesiredPod>,
}

impl DesiredState {
    /// The ordinals of the pods that should exist.
    pub fn ordinals(&self) -> Range<u32> {
        self.ordinals_start..self.ordinals_start.saturating_add(self.replicas)
    }
}

/// An existing pod of the StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DesiredPod {
    pub name: Name,
    pub uid: Name,
    /// `None` until the pod has been assigned an IP address.
    #[serde(default)]
    pub ip: Option<IpAddr>,
    /// Whether the pod is terminating.
    #[serde(default)]
    pub deleting: bool,
    /// Whether the pod's `dkron-ha.io/formed` annotation shows that its server has seen a leader.
    #[serde(default)]
    pub formed: bool,
}

/// The IP address that Kubernetes reports for the pod `name`.
pub fn find_pod_ip(pods: &[DesiredPod], name: &str) -> Option<IpAddr> {
    pods.iter().find(|pod| &*pod.name == name)?.ip
}

/// The remedy for a cluster that was scaled below its quorum. `Display` gives the commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleUp {
    pub namespace: Name,
    pub set: Name,
    pub current: u32,
    /// The number of replicas that includes every voter.
    pub required: u32,
}

impl ScaleUp {
    pub const CAUSE: &str =
        "the StatefulSet was scaled down while it had no leader, and too few voters are left to elect one";
}

impl fmt::Display for ScaleUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, set, current, required } = self;
        write!(
            f,
            "scale up, wait, and scale down again: `kubectl -n {namespace} scale statefulset/{set} --replicas={required} && \
             kubectl -n {namespace} wait statefulset/{set} --for=jsonpath='{{.status.readyReplicas}}'={required} --timeout=10m && \
             kubectl -n {namespace} scale statefulset/{set} --replicas={current}`"
        )
    }
}
