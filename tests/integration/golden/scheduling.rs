//! Injection must keep a pod valid, schedulable and in its quality of service class.

use serde_json::{Value, json};

use crate::command_line::{dkron_pod, inject_object};

fn server() -> Value {
    dkron_pod("dkron-0", &["agent", "--server"])
}

/// Injects a server pod, and returns the `resources` that the installer and the sidecar both get.
fn injected_resources(pod: &Value) -> Value {
    let injected = inject_object(pod);
    let containers = injected.object["spec"]["initContainers"].as_array().expect(&injected.stderr);
    let (installer, sidecar) = (&containers[0], &containers[containers.len() - 1]);
    assert_eq!(sidecar["name"], "dkron-ha-label-updater");
    assert_eq!(installer["resources"], sidecar["resources"]);
    sidecar["resources"].clone()
}

fn requests_its_limits(pod: &Value) -> bool {
    let resources = injected_resources(pod);
    assert!(resources["limits"].is_object(), "{resources}");
    resources["requests"] == resources["limits"]
}

#[test]
fn only_a_guaranteed_pod_gets_containers_that_request_their_limits() {
    let limits = json!({"cpu": "700m", "memory": "1Gi"});
    for (resources, is_guaranteed) in [
        (json!({"limits": limits, "requests": limits}), true),
        (json!({"limits": limits}), true),
        (json!({"limits": limits, "requests": {"cpu": 0.7, "memory": "1024Mi"}}), true),
        (json!({"limits": limits, "requests": {"cpu": "699m"}}), false),
        (json!({"limits": {"memory": "1Gi"}}), false),
        (json!({"limits": {"cpu": "0", "memory": "1Gi"}}), false),
    ] {
        let mut pod = server();
        pod["spec"]["containers"][0]["resources"] = resources.clone();
        assert_eq!(requests_its_limits(&pod), is_guaranteed, "{resources}");
        pod["spec"]["initContainers"] = json!([{"name": "setup", "image": "busybox"}]);
        assert!(!requests_its_limits(&pod), "an init container without limits makes the pod Burstable");
    }
}

#[test]
fn a_best_effort_pod_stays_best_effort_unless_resources_are_configured() {
    let mut pod = server();
    assert_eq!(injected_resources(&pod), json!({}));
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "0", "ephemeral-storage": "1Gi"}});
    assert_eq!(injected_resources(&pod), json!({}));
    pod["metadata"]["annotations"] = json!({"dkron-ha.io/memory-limit": "64Mi"});
    assert_eq!(injected_resources(&pod)["limits"]["memory"], "64Mi");
}

/// Higher requests could make a ResourceQuota reject the pod.
#[test]
fn the_requests_of_an_older_stateful_set_do_not_rise() {
    for (defaults, rises) in [("2", false), ("3", true)] {
        let mut pod = server();
        pod["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "1", "memory": "1Gi"}});
        let metadata = json!({
            "labels": {"dkron-ha.io/injected": "true", "dkron-ha.io/server-of": "dkron"},
            "annotations": {"stamp.dkron-ha.io/defaults": defaults},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "controller": true}]
        });
        json_patch::merge(&mut pod["metadata"], &metadata);
        assert_eq!(requests_its_limits(&pod), rises, "{defaults}");
    }
}

#[test]
fn containers_request_nothing_if_the_pod_has_resources_of_its_own() {
    for resources in [json!({"requests": {"cpu": "1"}}), json!({"limits": {"memory": "32Mi"}})] {
        let mut pod = server();
        pod["spec"]["resources"] = resources;
        assert_eq!(injected_resources(&pod), json!({}));
    }
}

#[test]
fn skips_a_pod_whose_node_affinity_excludes_every_supported_node() {
    let rule = |label: &str, operator: &str, values: &[&str]| json!({"key": format!("kubernetes.io/{label}"), "operator": operator, "values": values});
    for (terms, code) in [
        (vec![vec![rule("arch", "In", &["arm", "ppc64le"])]], Some("DKHA-121")),
        (vec![vec![rule("arch", "NotIn", &["amd64", "arm64"])]], Some("DKHA-121")),
        (vec![vec![rule("arch", "NotIn", &["amd64"]), rule("arch", "NotIn", &["arm64"])]], Some("DKHA-121")),
        (vec![vec![rule("os", "In", &["windows"])], vec![rule("arch", "In", &["s390x"])]], Some("DKHA-121")),
        (vec![vec![rule("os", "In", &["windows"])]], Some("DKHA-111")),
        (vec![vec![rule("os", "NotIn", &["linux"])]], Some("DKHA-111")),
        (vec![vec![rule("arch", "NotIn", &["amd64"])]], None),
        (vec![vec![rule("arch", "In", &["arm", "arm64"]), rule("os", "Exists", &[])]], None),
        (vec![vec![rule("arch", "In", &["arm"])], vec![rule("hostname", "In", &["node-1"])]], None),
    ] {
        let terms: Vec<_> = terms.iter().map(|rules| json!({"matchExpressions": rules})).collect();
        let mut pod = server();
        pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": terms});
        let injected = inject_object(&pod);
        assert_eq!(injected.object == pod, code.is_some(), "{terms:?}: {}", injected.stderr);
        assert!(code.is_none_or(|code| injected.stderr.contains(code)), "{terms:?}: {}", injected.stderr);
    }
}
