//! What a rollout can tell about a dkron server from its pod.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::STUCK_TIMEOUT;
use crate::common::names::{annotation, env, label};
use crate::controller::observed::name_of;

/// A server pod of a StatefulSet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Server<'p> {
    pod: &'p Pod,
    pub ordinal: i64,
    /// Whether the pod has the rollout's target revision.
    pub is_updated: bool,
}

impl<'p> Server<'p> {
    /// Returns `None` if the pod does not belong to `set`. `revision` is the rollout's target revision.
    pub fn from_pod(pod: &'p Pod, set: &StatefulSet, revision: &str) -> Option<Self> {
        let is_owned = pod
            .owner_references()
            .iter()
            .any(|owner| owner.controller == Some(true) && Some(&owner.uid) == set.metadata.uid.as_ref());
        if !is_owned {
            return None;
        }
        let ordinal = name_of(&pod.metadata).strip_prefix(name_of(&set.metadata))?.strip_prefix('-')?.parse().ok()?;
        let is_updated = pod.labels().get("controller-revision-hash").is_some_and(|hash| hash == revision);
        Some(Self { pod, ordinal, is_updated })
    }

    pub fn name(&self) -> &'p str {
        name_of(&self.pod.metadata)
    }

    pub fn uid(&self) -> &'p str {
        self.pod.metadata.uid.as_deref().unwrap_or_default()
    }

    pub fn resource_version(&self) -> &'p str {
        self.pod.metadata.resource_version.as_deref().unwrap_or_default()
    }

    pub fn is_terminating(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some()
    }

    /// Whether the pod is ready. For an injected pod, this normally means that dkron is a voter and knows its leader.
    pub fn is_ready(&self) -> bool {
        self.ready_condition().is_some_and(|condition| condition.status == "True")
    }

    /// Whether the pod has the label `dkron-ha.io/leader=true`, which the sidecar sets on the Raft leader's pod.
    pub fn is_leader(&self) -> bool {
        self.label(label::LEADER) == Some("true")
    }

    /// Whether the pod has a wrapper and a sidecar.
    pub fn is_injected(&self) -> bool {
        self.label(label::INJECTED) == Some("true")
    }

    /// Whether the server has known a leader at any time since its pod was created, according to the pod's annotation
    /// `dkron-ha.io/formed`.
    pub fn has_seen_leader(&self) -> bool {
        self.pod.annotations().get(annotation::FORMED).is_some_and(|value| value == "true")
    }

    /// The time since the pod's readiness last changed, or else since its creation.
    ///
    /// If the node's clock is ahead of the controller's, that change can appear to lie in the future. A ready server
    /// then counts as having been ready for a long time, and an unready one as having only just become unready.
    pub fn readiness_age(&self, now: Timestamp) -> SignedDuration {
        let changed_at = self.ready_condition().and_then(|condition| condition.last_transition_time.as_ref());
        let since = changed_at.or(self.pod.metadata.creation_timestamp.as_ref());
        let age = since.map_or(SignedDuration::ZERO, |since| now.duration_since(since.0));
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
        let containers = self.pod.spec.iter().flat_map(|spec| &spec.containers);
        let mut variables = containers.flat_map(|container| container.env.iter().flatten());
        variables.any(|variable| variable.name == env::STORAGE && variable.value.as_deref() == Some("persistent"))
    }

    fn ready_condition(&self) -> Option<&'p PodCondition> {
        let conditions = self.pod.status.as_ref()?.conditions.as_ref()?;
        conditions.iter().find(|condition| condition.type_ == "Ready")
    }

    fn label(&self, key: &str) -> Option<&'p str> {
        self.pod.labels().get(key).map(String::as_str)
    }
}
