//! What a rollout can tell about a dkron server from its pod.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::{Replacement, STUCK_TIMEOUT};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::env;

/// A server pod of a StatefulSet.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerPod<'p> {
    pod: &'p Pod,
    pub ordinal: u32,
    /// Whether the pod has the rollout's target revision.
    pub is_updated: bool,
}

impl<'p> ServerPod<'p> {
    /// Returns `None` if the pod does not belong to `set`. `revision` is the rollout's target revision.
    pub fn from_pod(pod: &'p Pod, set: &StatefulSet, revision: &str) -> Option<Self> {
        pod.metadata.controller().filter(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())?;
        let ordinal = pod.numbered_name().filter(|name| name.set == set.metadata.name())?.ordinal;
        let is_updated = pod.metadata.revision() == Some(revision);
        Some(Self { pod, ordinal, is_updated })
    }

    pub fn name(&self) -> &'p str {
        self.pod.metadata.name()
    }

    pub fn revision(&self) -> Option<&'p str> {
        self.pod.metadata.revision()
    }

    pub fn replacement(&self) -> Replacement {
        Replacement {
            pod: self.name().to_owned(),
            uid: self.pod.metadata.uid.clone().unwrap_or_default(),
            resource_version: self.pod.metadata.resource_version.clone().unwrap_or_default(),
            is_leader: self.is_leader(),
        }
    }

    pub fn is_terminating(&self) -> bool {
        self.pod.metadata.is_terminating()
    }

    pub fn is_ready(&self) -> bool {
        self.pod.is_ready()
    }

    pub fn is_leader(&self) -> bool {
        self.pod.metadata.is_leader()
    }

    pub fn is_injected(&self) -> bool {
        self.pod.metadata.is_injected()
    }

    pub fn has_seen_leader(&self) -> bool {
        self.pod.metadata.has_seen_leader()
    }

    /// The time since the pod's readiness last changed, or else since its creation.
    ///
    /// If the node's clock is ahead of the controller's, that change can appear to lie in the future. A ready server
    /// then counts as having been ready for a long time, and an unready one as having only just become unready.
    pub fn readiness_age(&self, now: Timestamp) -> SignedDuration {
        let age = self.pod.readiness_changed_at().map_or(SignedDuration::ZERO, |since| now.duration_since(since));
        if age.is_negative() && self.is_ready() { SignedDuration::MAX } else { age }
    }

    /// Whether the server appears to know a Raft leader, which shows that the cluster has a quorum. The pod must be
    /// ready. If it is injected, it must also have known a leader at some time, which an uninjected pod cannot report.
    pub fn knows_a_leader(&self) -> bool {
        self.is_ready() && (self.has_seen_leader() || !self.is_injected())
    }

    /// Whether the pod has been unready for [`STUCK_TIMEOUT`], and deleting it would lose no Raft state.
    pub fn is_stuck_and_safe_to_delete(&self, now: Timestamp) -> bool {
        let has_never_joined = self.is_injected() && !self.has_seen_leader();
        let loses_no_state = self.has_persistent_storage() || has_never_joined;
        !self.is_ready() && self.readiness_age(now) >= STUCK_TIMEOUT && loses_no_state
    }

    /// Whether any of the pod's containers is running or has run.
    pub fn has_started(&self) -> bool {
        let status = self.pod.status.as_ref();
        let mut containers = status.iter().flat_map(|status| status.container_statuses.iter().flatten());
        containers.any(|container| {
            let mut states = [&container.state, &container.last_state].into_iter().flatten();
            container.restart_count > 0 || states.any(|state| state.running.is_some() || state.terminated.is_some())
        })
    }

    /// Whether dkron's data directory outlives the pod, according to the variable `DKRON_HA_STORAGE` that the webhook
    /// sets.
    fn has_persistent_storage(&self) -> bool {
        self.pod.variable(env::STORAGE) == Some("persistent")
    }
}
