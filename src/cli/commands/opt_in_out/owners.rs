//! Decides how an agent is replaced, so that it happens as its owner would have it done. Does no I/O.
//!
//! The owner is the pod's Deployment, DaemonSet or StatefulSet, and its update strategy decides. For example, the pods
//! of a Deployment with `maxUnavailable: 1` are evicted one by one, but with `maxUnavailable: 0` the Deployment is
//! restarted.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::SignedDuration;

use crate::cli::cluster::pod_owner::Owner;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::stateful_set::StatefulSetExt as _;

/// The workloads of a namespace.
#[derive(Clone, Copy)]
pub struct Owners<'a> {
    pub sets: &'a [StatefulSet],
    pub deployments: &'a [Deployment],
    pub daemon_sets: &'a [DaemonSet],
}

/// How a pod is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Manner {
    /// The owner can do without one pod, so the command chooses the moment for each.
    #[default]
    Evict,
    /// The owner needs a new pod before an old one goes, or all old ones gone first. Only its own rollout can do that.
    Restart(Rollout),
    /// The owner does not want its pods replaced now, for this reason.
    Leave(String),
}

/// The workload that has to be restarted, and the state of its rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// `deployments` or `daemonsets`.
    pub resource: &'static str,
    pub name: String,
    pub is_in_progress: bool,
    /// Whether a new pod exists beside an old one.
    pub surges: bool,
    /// Why Kubernetes cannot create its pods.
    pub failure: Option<String>,
}

impl Manner {
    pub fn rollout(&self) -> Option<&Rollout> {
        if let Self::Restart(rollout) = self { Some(rollout) } else { None }
    }
}

impl Owners<'_> {
    /// Returns how `pod` is to be replaced. It is evicted unless its owner says otherwise.
    pub fn manner(self, pod: &Pod) -> Manner {
        let manner = match Owner::of(pod) {
            Some(Owner::Deployment(name)) => find_by_name(self.deployments, name).and_then(for_deployment),
            Some(Owner::DaemonSet(name)) => find_by_name(self.daemon_sets, name).and_then(for_daemon_set),
            Some(Owner::StatefulSet(name)) => find_by_name(self.sets, name)
                .filter(|set| set.is_on_delete() && !set.metadata.is_rollout_held())
                .map(|_| Manner::Leave(format!("statefulset/{name} has the update strategy OnDelete"))),
            _ => None,
        };
        manner.unwrap_or_default()
    }

    /// Whether the owner has begun to roll out another template, which may be broken.
    pub fn is_rolling(self, pod: &Pod) -> bool {
        let is_rolling = || match Owner::of(pod)? {
            Owner::Deployment(name) => {
                let status = find_by_name(self.deployments, name)?.status.as_ref()?;
                Some(status.updated_replicas.unwrap_or(0) < status.replicas.unwrap_or(0))
            }
            Owner::DaemonSet(name) => {
                let status = find_by_name(self.daemon_sets, name)?.status.as_ref()?;
                Some(status.updated_number_scheduled.unwrap_or(0) < status.current_number_scheduled)
            }
            Owner::StatefulSet(name) => {
                let set = find_by_name(self.sets, name)?;
                Some(!set.metadata.is_rollout_held() && pod.metadata.revision() != set.update_revision())
            }
            Owner::None | Owner::Other { .. } => None,
        };
        is_rolling().unwrap_or(false)
    }

    /// How long the pod must have been ready before its owner counts it as available.
    pub fn min_ready(self, pod: &Pod) -> SignedDuration {
        let seconds = || match Owner::of(pod)? {
            Owner::Deployment(name) => find_by_name(self.deployments, name)?.spec.as_ref()?.min_ready_seconds,
            Owner::DaemonSet(name) => find_by_name(self.daemon_sets, name)?.spec.as_ref()?.min_ready_seconds,
            Owner::StatefulSet(name) => find_by_name(self.sets, name)?.spec.as_ref()?.min_ready_seconds,
            Owner::None | Owner::Other { .. } => None,
        };
        SignedDuration::from_secs(seconds().unwrap_or(0).into())
    }
}

fn for_deployment(deployment: &Deployment) -> Option<Manner> {
    let (name, spec) = (deployment.metadata.name(), deployment.spec.as_ref()?);
    if spec.paused == Some(true) {
        return Some(Manner::Leave(format!("deployment/{name} is paused")));
    }
    // The strategy `Recreate` has no `rollingUpdate`.
    let rolling_update = spec.strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let replicas = spec.replicas.unwrap_or(1);
    if rolling_update.is_some_and(|update| is_at_least_one(update.max_unavailable.as_ref(), replicas)) {
        return Some(Manner::Evict);
    }
    let status = deployment.status.clone().unwrap_or_default();
    let is_in_progress = status.observed_generation < deployment.metadata.generation
        || status.updated_replicas.unwrap_or(0) < replicas.max(status.replicas.unwrap_or(0));
    let failure =
        status.conditions.into_iter().flatten().find(|it| it.type_ == "ReplicaFailure").and_then(|it| it.message);
    // A percentage of `maxSurge` is rounded up, so any but 0% counts.
    let surges = rolling_update.is_some_and(|update| is_at_least_one(update.max_surge.as_ref(), 100));
    Some(Manner::Restart(Rollout { resource: "deployments", name: name.into(), is_in_progress, surges, failure }))
}

fn for_daemon_set(set: &DaemonSet) -> Option<Manner> {
    let (name, strategy) = (set.metadata.name(), set.spec.as_ref()?.update_strategy.as_ref()?);
    if strategy.type_.as_deref() == Some("OnDelete") {
        return Some(Manner::Leave(format!("daemonset/{name} has the update strategy OnDelete")));
    }
    // A DaemonSet rounds a percentage up, so any but 0% counts.
    if !is_at_least_one(strategy.rolling_update.as_ref()?.max_surge.as_ref(), 100) {
        return Some(Manner::Evict);
    }
    let status = set.status.clone().unwrap_or_default();
    let is_in_progress = status.observed_generation < set.metadata.generation
        || status.updated_number_scheduled.unwrap_or(0) < status.desired_number_scheduled;
    Some(Manner::Restart(Rollout {
        resource: "daemonsets",
        name: name.into(),
        is_in_progress,
        surges: true,
        failure: None,
    }))
}

/// Whether `amount`, which is a count or a percentage of `total`, is at least one pod. A percentage is rounded down.
fn is_at_least_one(amount: Option<&IntOrString>, total: i32) -> bool {
    match amount {
        Some(IntOrString::Int(count)) => *count > 0,
        Some(IntOrString::String(text)) => {
            text.trim_end_matches('%').parse().is_ok_and(|percent: i32| percent.saturating_mul(total) >= 100)
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn manner(kind: &str, spec: &Value) -> &'static str {
        let mut workload = json!([{"metadata": {"name": "a"}, "spec": {"selector": {}, "template": {}}}]);
        json_patch::merge(&mut workload[0]["spec"], spec);
        let name = if kind == "ReplicaSet" { "a-5f7" } else { "a" };
        let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": "1", "controller": true});
        let pod = json!({"metadata": {"labels": {"pod-template-hash": "5f7"}, "ownerReferences": [owner]}});
        let owners = Owners {
            sets: &from_value::<Vec<_>>(workload.clone()).unwrap(),
            deployments: &from_value::<Vec<_>>(workload.clone()).unwrap(),
            daemon_sets: &from_value::<Vec<_>>(workload).unwrap(),
        };
        match owners.manner(&from_value(pod).unwrap()) {
            Manner::Evict => "evict",
            Manner::Restart(_) => "restart",
            Manner::Leave(_) => "leave",
        }
    }

    #[test]
    fn sees_an_unfinished_rollout_of_each_kind() {
        for (kind, name) in [("ReplicaSet", "a-5f7"), ("DaemonSet", "a"), ("StatefulSet", "a")] {
            let is_rolling = |updated: u32| {
                let workload = json!([{"metadata": {"name": "a"}, "status": {
                    "replicas": 2, "updatedReplicas": updated, "currentNumberScheduled": 2, "updatedNumberScheduled": updated,
                    "updateRevision": if updated == 2 { "own" } else { "newer" },
                }}]);
                let owner =
                    json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": "1", "controller": true});
                let labels = json!({"pod-template-hash": "5f7", "controller-revision-hash": "own"});
                let owners = Owners {
                    sets: &from_value::<Vec<_>>(workload.clone()).unwrap(),
                    deployments: &from_value::<Vec<_>>(workload.clone()).unwrap(),
                    daemon_sets: &from_value::<Vec<_>>(workload).unwrap(),
                };
                owners.is_rolling(
                    &from_value(json!({"metadata": {"labels": labels, "ownerReferences": [owner]}})).unwrap(),
                )
            };
            assert_eq!([1, 2].map(is_rolling), [true, false], "{kind}");
        }
    }

    #[test]
    fn a_pod_is_only_evicted_if_its_owner_can_do_without_it() {
        let deployment = |replicas: u32, unavailable: Value| json!({"replicas": replicas, "strategy": {"rollingUpdate": {"maxUnavailable": unavailable}}});
        let daemon_set = |surge: Value| json!({"updateStrategy": {"rollingUpdate": {"maxSurge": surge}}});
        let on_delete = json!({"updateStrategy": {"type": "OnDelete"}});
        for (kind, spec, expected) in [
            ("ReplicaSet", deployment(3, json!("25%")), "restart"),
            ("ReplicaSet", deployment(4, json!("25%")), "evict"),
            ("ReplicaSet", deployment(9, json!(0)), "restart"),
            ("ReplicaSet", deployment(1, json!(1)), "evict"),
            ("ReplicaSet", json!({"strategy": {"type": "Recreate"}}), "restart"),
            ("ReplicaSet", json!({"paused": true}), "leave"),
            ("DaemonSet", daemon_set(json!(0)), "evict"),
            ("DaemonSet", daemon_set(json!("1%")), "restart"),
            ("DaemonSet", on_delete.clone(), "leave"),
            ("StatefulSet", on_delete, "leave"),
            ("StatefulSet", json!({}), "evict"),
        ] {
            assert_eq!(manner(kind, &spec), expected, "{kind} {spec}");
        }
    }
}
