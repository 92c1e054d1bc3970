//! Builds a cluster's PodDisruptionBudget, which makes node drains evict one server at a time. Does no I/O.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::cluster::new_object;
use super::observed::{has_managed_label, is_managed};
use crate::clusters::Cluster;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::{env, label};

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
pub fn desired_budget(namespace: &str, cluster: &Cluster<'_>) -> Value {
    let mut budget = new_object(cluster, "policy/v1", "PodDisruptionBudget", namespace, &name(cluster.name));
    budget["spec"] = json!({
        "selector": { "matchLabels": { (label::SERVER_OF): cluster.name } },
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    });
    if cluster.set().is_some() {
        budget["spec"]["maxUnavailable"] = 1.into();
    } else {
        // For `maxUnavailable`, Kubernetes needs the replica count of the pods' owner, and bare pods have no owner.
        let size = cluster.injected_servers().map(min_cluster_size).max().unwrap_or(1);
        budget["spec"]["minAvailable"] = size.saturating_sub(1).into();
    }
    budget
}

/// The minimum cluster size that a bare pod implies: its `INITIAL_CLUSTER_SIZE`, or the ordinal in its name plus one,
/// whichever is larger.
fn min_cluster_size(pod: &Pod) -> u32 {
    let initial_size = pod.variable(env::INITIAL_CLUSTER_SIZE).and_then(|size| size.parse().ok());
    initial_size.max(pod.numbered_name().map(|name| name.ordinal.saturating_add(1))).unwrap_or(1)
}
