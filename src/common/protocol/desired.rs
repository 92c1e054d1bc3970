//! The desired state of a StatefulSet, which the sidecar reads from Kubernetes and passes to the wrapper.

use std::net::IpAddr;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::state::Name;

/// `/dkron-ha/desired.json`: what Kubernetes wants, written by the label updater.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Desired {
    /// `spec.replicas`.
    pub replicas: u32,
    /// `spec.ordinals.start`.
    #[serde(default)]
    pub ordinals_start: u32,
    /// UID of the StatefulSet.
    pub set_uid: Name,
    /// The StatefulSet is being deleted.
    #[serde(default)]
    pub set_deleting: bool,
    /// `podManagementPolicy` is `OrderedReady`.
    #[serde(default)]
    pub ordered_ready: bool,
    /// The own pod's `deletionGracePeriodSeconds`, once it is being deleted.
    #[serde(default)]
    pub grace_seconds: Option<u64>,
    /// Every pod of the set.
    pub pods: Vec<DesiredPod>,
}

impl Desired {
    /// Ordinals of the pods that are wanted.
    pub fn wanted(&self) -> Range<u32> {
        self.ordinals_start..self.ordinals_start.saturating_add(self.replicas)
    }
}

/// A pod of the set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DesiredPod {
    /// Its name.
    pub name: Name,
    /// Its UID.
    pub uid: Name,
    /// Its address, once it has one.
    #[serde(default)]
    pub ip: Option<IpAddr>,
    /// It is being deleted.
    #[serde(default)]
    pub deleting: bool,
    /// Its annotation `dkron-ha.io/formed` says that it has known a leader.
    #[serde(default)]
    pub formed: bool,
}

/// The address that Kubernetes gives a pod.
pub fn address_of(pods: &[DesiredPod], pod: &str) -> Option<IpAddr> {
    pods.iter().find(|there| &*there.name == pod)?.ip
}
