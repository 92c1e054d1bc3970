//! Derives two things from a StatefulSet and its pods: the `DesiredState` that the sidecar passes to the wrapper in
//! `desired.json`, and which pods are labelled as the leader.
//!
//! These functions do no I/O and read no clock. A "bare" pod is one without a controller.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;

use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::label;
use crate::common::protocol::announcement::{Announcement, ClusterRef};
use crate::common::protocol::desired::{DesiredPod, DesiredState};

/// The default `podManagementPolicy`, with which a StatefulSet creates its pods one at a time.
const ORDERED_READY: &str = "OrderedReady";

fn is_bare(pod: &Pod) -> bool {
    pod.metadata.controller().is_none()
}

/// Returns the pod's controller if that is a StatefulSet.
pub(super) fn owning_set(pod: &Pod) -> Option<&OwnerReference> {
    pod.metadata.controller().filter(|owner| owner.kind == "StatefulSet")
}

fn is_controlled_by(pod: &Pod, set: &StatefulSet) -> bool {
    owning_set(pod).is_some_and(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
}

/// Whether the pod belongs to a StatefulSet named `set_name`, or could be adopted by it. Deleting a StatefulSet with
/// `--cascade=orphan` leaves its pods without a controller until a new one with the same name adopts them. Without
/// `set_name`, every pod without a controller counts.
pub(super) fn is_possible_peer(set_name: Option<&str>, pod: &Pod) -> bool {
    let named_after = pod.numbered_name().map(|name| name.set);
    let is_adoptable = is_bare(pod) && (set_name.is_none() || set_name == named_after);
    is_adoptable || owning_set(pod).is_some_and(|owner| Some(&*owner.name) == set_name)
}

/// Returns the pods whose controller `ownerReference` points to this StatefulSet. A pod that merely matches the
/// StatefulSet's selector is left out.
fn controlled_pods<'a>(set: &'a StatefulSet, pods: &'a [Pod]) -> impl Iterator<Item = &'a Pod> {
    pods.iter().filter(|pod| is_controlled_by(pod, set))
}

/// Builds the contents of `desired.json` (the StatefulSet's replica count, its pods, and what is being deleted) for the
/// wrapper in the pod `own_name`. Returns `None` if the StatefulSet does not control that pod, or has no UID or spec.
pub(super) fn desired_state(set: &StatefulSet, pods: &[Pod], own_name: &str) -> Option<DesiredState> {
    let spec = set.spec.as_ref()?;
    let own_pod = controlled_pods(set, pods).find(|pod| pod.name_any() == own_name)?;
    let ordinals = set.ordinals();
    Some(DesiredState {
        replicas: ordinals.end - ordinals.start,
        ordinals_start: ordinals.start,
        set_uid: set.metadata.uid.as_deref()?.into(),
        set_deleting: set.metadata.is_terminating(),
        ordered_ready: spec.pod_management_policy.as_deref().is_none_or(|policy| policy == ORDERED_READY),
        grace_seconds: own_pod.metadata.deletion_grace_period_seconds.and_then(|seconds| u64::try_from(seconds).ok()),
        backup_off: !own_pod.metadata.has_job_backup(),
        pods: controlled_pods(set, pods).filter_map(to_desired_pod).collect(),
    })
}

/// Takes the last known version of a StatefulSet that no longer exists, and marks it as being deleted. Kubernetes
/// deletes a StatefulSet before its pods, and the wrapper still needs to know why its pod is terminating.
///
/// Returns `None` if `own_pod` is not being deleted along with the StatefulSet, as with `--cascade=orphan`.
pub(super) fn as_deleting(mut set: StatefulSet, own_pod: &Pod) -> Option<StatefulSet> {
    if !is_controlled_by(own_pod, &set) {
        return None;
    }
    let deleted_at = own_pod.metadata.deletion_timestamp.clone()?;
    set.metadata.deletion_timestamp.get_or_insert(deleted_at);
    Some(set)
}

/// Returns the addresses of the running pods of `set`. Another pod that merely has their labels is left out.
pub(super) fn server_ips(set: Option<&StatefulSet>, pods: &[Pod], own_pod: &Pod) -> Vec<std::net::IpAddr> {
    let desired = set.and_then(|set| desired_state(set, pods, own_pod.metadata.name.as_deref()?));
    desired.iter().flat_map(|desired| &desired.pods).filter_map(|pod| pod.ip).collect()
}

/// Describes a server's pod for the agents. Returns `None` until it has an address.
pub(super) fn announcement(pod: &Pod) -> Option<Announcement> {
    let metadata = &pod.metadata;
    let cluster =
        ClusterRef { namespace: metadata.namespace.as_deref()?.into(), cluster: metadata.server_of()?.into() };
    Some(Announcement { cluster, ip: pod.ip()?, labels: metadata.labels.clone()? })
}

fn to_desired_pod(pod: &Pod) -> Option<DesiredPod> {
    Some(DesiredPod {
        name: pod.metadata.name.as_deref()?.into(),
        uid: pod.metadata.uid.as_deref()?.into(),
        // A terminated pod has released its IP address, even if its status still shows it.
        ip: pod.ip().filter(|_| !pod.has_finished()),
        deleting: pod.metadata.is_terminating(),
        formed: pod.metadata.has_seen_leader(),
    })
}

/// Returns the pod's leader label, or `None` if it is missing or is neither `"true"` nor `"false"`.
pub(super) fn leader_label(pod: &Pod) -> Option<bool> {
    pod.metadata.label(label::LEADER)?.parse().ok()
}

/// Returns the names of the other pods in `own_pod`'s dkron cluster whose leader label is `"true"`. The cluster
/// consists of the pods that `set` controls. If `own_pod` has no controller, it consists of all entries of `pods` that
/// have no controller either.
pub(super) fn other_labeled_leaders(set: Option<&StatefulSet>, pods: &[Pod], own_pod: &Pod) -> Vec<String> {
    let peers: Vec<&Pod> = match set {
        Some(set) => controlled_pods(set, pods).collect(),
        None if is_bare(own_pod) => pods.iter().filter(|pod| is_bare(pod)).collect(),
        // This pod still has an `ownerReference`, but its StatefulSet has just been deleted, so no other pod counts as
        // its peer.
        None => Vec::new(),
    };
    let names = peers.into_iter().filter(|pod| pod.metadata.is_leader()).map(ResourceExt::name_any);
    names.filter(|name| *name != own_pod.name_any()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn set(overrides: &Value) -> StatefulSet {
        let mut set = json!({
            "metadata": {"name": "dkron", "uid": "set-1"},
            "spec": {
                "replicas": 3, "podManagementPolicy": "Parallel", "selector": {}, "serviceName": "dkron", "template": {}
            }
        });
        json_patch::merge(&mut set, overrides);
        serde_json::from_value(set).expect("a valid StatefulSet")
    }

    fn pod(name: &str, overrides: &Value) -> Pod {
        let mut pod = json!({
            "metadata": {
                "name": name, "uid": format!("uid of {name}"), "labels": {}, "annotations": {},
                "ownerReferences": [{
                    "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "uid": "set-1", "controller": true
                }]
            },
            "status": {"phase": "Running", "podIP": "10.0.0.7"}
        });
        json_patch::merge(&mut pod, overrides);
        serde_json::from_value(pod).expect("a valid Pod")
    }

    fn plain_set() -> StatefulSet {
        set(&json!({}))
    }

    fn plain_pod(name: &str) -> Pod {
        pod(name, &json!({}))
    }

    fn owned_pod(name: &str, kind: &str, owner: &str, uid: &str, is_controller: Option<bool>) -> Pod {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": uid, "controller": is_controller});
        pod(name, &json!({"metadata": {"ownerReferences": [owner]}}))
    }

    #[test]
    fn fills_in_every_field_of_the_desired_state() {
        let set = set(&json!({
            "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"ordinals": {"start": 5}, "podManagementPolicy": "OrderedReady"}
        }));
        let pods = [
            pod(
                "dkron-5",
                &json!({"metadata": {
                    "deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 300,
                    "annotations": {"dkron-ha.io/formed": "true"}
                }}),
            ),
            pod("dkron-6", &json!({"status": {"podIP": null, "phase": "Pending"}})),
        ];
        let expected = DesiredState {
            replicas: 3,
            ordinals_start: 5,
            set_uid: "set-1".into(),
            set_deleting: true,
            ordered_ready: true,
            backup_off: true,
            grace_seconds: Some(300),
            pods: vec![
                DesiredPod {
                    name: "dkron-5".into(),
                    uid: "uid of dkron-5".into(),
                    ip: "10.0.0.7".parse().ok(),
                    deleting: true,
                    formed: true,
                },
                DesiredPod {
                    name: "dkron-6".into(),
                    uid: "uid of dkron-6".into(),
                    ip: None,
                    deleting: false,
                    formed: false,
                },
            ],
        };
        assert_eq!(desired_state(&set, &pods, "dkron-5"), Some(expected));
    }

    #[test]
    fn uses_the_api_server_defaults() {
        let unset = set(&json!({"spec": {"replicas": null, "podManagementPolicy": null}}));
        let desired = desired_state(&unset, &[plain_pod("dkron-0")], "dkron-0").expect("a desired state");
        assert_eq!((desired.replicas, desired.ordered_ready, desired.grace_seconds), (1, true, None));
        let scaled_to_zero = desired_state(&set(&json!({"spec": {"replicas": 0}})), &[plain_pod("dkron-0")], "dkron-0");
        assert_eq!(scaled_to_zero.expect("a desired state").replicas, 0);
    }

    #[test]
    fn ignores_pods_that_the_set_does_not_control() {
        let foreign = [
            pod("dkron-1", &json!({"metadata": {"ownerReferences": null}})),
            owned_pod("dkron-2", "StatefulSet", "dkron", "set-0", Some(true)),
            owned_pod("dkron-3", "StatefulSet", "dkron", "set-1", None),
        ];
        assert_eq!(desired_state(&plain_set(), &foreign, "dkron-1"), None, "the StatefulSet does not control dkron-1");
        let mut pods = foreign.to_vec();
        pods.push(plain_pod("dkron-0"));
        let desired = desired_state(&plain_set(), &pods, "dkron-0").expect("a desired state");
        assert_eq!(desired.pods.iter().map(|pod| &*pod.name).collect::<Vec<_>>(), ["dkron-0"]);
    }

    #[test]
    fn omits_the_ip_of_a_terminated_pod() {
        for phase in ["Succeeded", "Failed"] {
            let desired =
                desired_state(&plain_set(), &[pod("dkron-0", &json!({"status": {"phase": phase}}))], "dkron-0");
            assert_eq!(desired.expect("a desired state").pods[0].ip, None, "{phase}");
        }
    }

    #[test]
    fn parses_only_true_and_false_as_a_leader_label() {
        let parse = |labels: &Value| leader_label(&pod("dkron-0", &json!({"metadata": {"labels": labels}})));
        assert_eq!(parse(&json!({"dkron-ha.io/leader": "true"})), Some(true));
        assert_eq!(parse(&json!({"dkron-ha.io/leader": "false"})), Some(false));
        for labels in [json!({}), json!({"dkron-ha.io/leader": ""}), json!({"dkron-ha.io/leader": "yes"})] {
            assert_eq!(parse(&labels), None, "{labels}");
        }
    }

    #[test]
    fn possible_peers_are_bare_or_belong_to_the_named_set() {
        let owned = |kind, owner| owned_pod("dkron-0", kind, owner, "1", Some(true));
        let bare = pod("dkron-0", &json!({"metadata": {"ownerReferences": null}}));
        let neighbour = pod("shop-0", &json!({"metadata": {"ownerReferences": null}}));
        let cases = [(owned("StatefulSet", "dkron"), true), (bare, true), (owned("StatefulSet", "other"), false)];
        for (pod, expected) in cases.into_iter().chain([(owned("ReplicaSet", "dkron"), false), (neighbour, false)]) {
            assert_eq!(is_possible_peer(Some("dkron"), &pod), expected, "{:?}", pod.metadata.owner_references);
        }
        assert!(
            !is_possible_peer(None, &owned("StatefulSet", "dkron")),
            "a StatefulSet's pod is not a peer of a bare pod"
        );
    }

    #[test]
    fn a_bare_pod_only_considers_the_labels_of_bare_pods() {
        let bare = json!({"metadata": {"labels": {"dkron-ha.io/leader": "true"}, "ownerReferences": null}});
        let owned = json!({"metadata": {"labels": {"dkron-ha.io/leader": "true"}}});
        let pods = [pod("x-0", &bare), pod("x-1", &bare), pod("x-2", &owned)];
        assert_eq!(other_labeled_leaders(None, &pods, &pods[0]), ["x-1"]);
    }

    #[test]
    fn lists_the_other_pods_that_are_labeled_as_leader() {
        let leader = json!({"metadata": {"labels": {"dkron-ha.io/leader": "true"}}});
        let follower = json!({"metadata": {"labels": {"dkron-ha.io/leader": "false"}}});
        let pods = [pod("dkron-0", &leader), pod("dkron-1", &leader), pod("dkron-2", &follower), plain_pod("dkron-3")];
        let set = plain_set();
        assert_eq!(other_labeled_leaders(Some(&set), &pods, &pods[0]), ["dkron-1"]);
        assert_eq!(other_labeled_leaders(Some(&set), &pods, &pods[2]), ["dkron-0", "dkron-1"]);
        assert!(other_labeled_leaders(None, &pods, &pods[2]).is_empty(), "the StatefulSet was deleted");
    }

    #[test]
    fn a_missing_set_counts_as_deleting_only_if_its_pod_is_terminating() {
        let terminating = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        let deleting_set = as_deleting(plain_set(), &pod("dkron-0", &terminating)).expect("a StatefulSet");
        assert!(deleting_set.metadata.deletion_timestamp.is_some());
        assert!(as_deleting(plain_set(), &plain_pod("dkron-0")).is_none(), "the pod is not terminating");
        let orphan = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z", "ownerReferences": null}});
        assert!(as_deleting(plain_set(), &pod("dkron-0", &orphan)).is_none(), "the pod was orphaned");
    }
}
