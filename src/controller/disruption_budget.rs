//! Builds a cluster's PodDisruptionBudget, which makes node drains evict one server at a time. Does no I/O.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::cluster::{self, Cluster, Labels};
use super::observed::{has_managed_label, is_managed};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::label;

/// The name of a cluster's budget. Up to 0.4.0 it was the cluster's own name, which a team would choose for theirs. No
/// cluster's name has a dot, so this is never the old name of another cluster's budget.
pub fn name(cluster: &str) -> String {
    format!("{cluster}.dkron-ha")
}

/// Whether the controller may delete the budget. One with its name and its label stays its own even if a user has applied
/// it, as with an export of the namespace.
pub fn is_deletable(budget: &PodDisruptionBudget) -> bool {
    is_managed(budget) || (has_managed_label(budget) && budget.metadata.name().ends_with(&name("")))
}

/// A PodDisruptionBudget that allows one server to be unavailable. A server that is not ready can always be evicted.
pub fn desired_budget(namespace: &str, cluster: &Cluster) -> Value {
    let mut budget = cluster.new_object("policy/v1", "PodDisruptionBudget", namespace, &name(&cluster.name));
    budget["spec"] = json!({
        "selector": { "matchLabels": { (label::SERVER_OF): cluster.name } },
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    });
    match cluster.bare_pod_count {
        None => budget["spec"]["maxUnavailable"] = 1.into(),
        // Bare pods get `minAvailable`. For `maxUnavailable`, Kubernetes needs the replica count of the pods' owner,
        // and bare pods have no owner.
        Some(count) => budget["spec"]["minAvailable"] = count.saturating_sub(1).into(),
    }
    budget
}

/// Whether a PodDisruptionBudget selects pods with these labels. A missing selector selects no pod, and an empty one
/// selects all pods.
pub fn selects(budget: &PodDisruptionBudget, labels: &Labels) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some() && cluster::selects(selector, labels)
}
