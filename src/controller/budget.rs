//! A cluster's PodDisruptionBudget: a drain takes one server at a time. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::cluster::{Cluster, Labels};
use crate::common::names::label;

/// One server may be missing on purpose. One that is not ready anyway never holds up a drain.
pub fn budget(namespace: &str, cluster: &Cluster) -> Value {
    let mut budget = cluster.object("policy/v1", "PodDisruptionBudget", namespace, &cluster.name);
    budget["spec"] = json!({
        "selector": { "matchLabels": { (label::SERVER_OF): cluster.name } },
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    });
    // Of pods that nobody controls Kubernetes can only count those that are there.
    let (bound, pods) =
        cluster.bare.map_or(("maxUnavailable", 1), |servers| ("minAvailable", servers.saturating_sub(1)));
    budget["spec"][bound] = pods.into();
    budget
}

/// Whether it is about pods with these labels. Kubernetes evicts no pod that two budgets are about.
pub fn selects(budget: &Value, labels: &Labels) -> bool {
    // Without a selector it is about none; with an empty one about all.
    let selector = LabelSelector::deserialize(&budget["spec"]["selector"]).ok();
    selector.and_then(|selector| Selector::try_from(selector).ok()).is_some_and(|selector| selector.matches(labels))
}
