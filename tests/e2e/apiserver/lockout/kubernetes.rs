//! Requests that Kubernetes needs to keep running, and requests that repair or uninstall dkron-ha.

use dkron_ha::common::names::EXCLUDED_NAMESPACES;
use dkron_ha::common::names::label::{INJECT, INJECTED, INJECTION, INJECTION_ENABLED, SERVER_OF};
use dkron_ha::common::names::object::{INSTALLATION, OPT_OUT_MANAGER, SERVER_ACCOUNT};
use serde_json::json;

use super::fixture::{OPTED_IN, OPTED_OUT, UNLABELLED};
use super::requests::{
    api_root, collection_path, container, create, create_pod_and_set, delete, merge_patch, pod, stateful_set,
};
use super::{ApiRequest, Fixture};

/// Requests that create dkron pods and StatefulSets in a namespace that is excluded from injection. Some have no
/// labels, some request injection, and some are labelled as injected.
fn create_dkron_in(namespace: &str) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for image in super::dkron::images() {
        requests.extend(create_pod_and_set(namespace, "dkron", &container(&image, &[], &["agent", "--server"])));
    }
    for (command, args) in super::dkron::COMMANDS {
        requests.extend(create_pod_and_set(namespace, "dkron", &container("debian", command, args)));
    }
    for labels in [json!({INJECT: "true"}), json!({INJECTED: "true", SERVER_OF: "dkron"})] {
        let mut pod = pod("dkron-0", &super::dkron::server());
        pod["metadata"]["labels"] = labels.clone();
        let mut set = stateful_set("dkron", &super::dkron::server());
        set["metadata"]["labels"] = labels;
        requests.push(create(&collection_path("v1", namespace, "pods"), pod));
        requests.push(create(&collection_path("apps/v1", namespace, "statefulsets"), set));
    }
    requests
}

pub fn system_namespaces(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests: Vec<ApiRequest> = EXCLUDED_NAMESPACES.into_iter().flat_map(create_dkron_in).collect();
    for namespace in EXCLUDED_NAMESPACES {
        for image in ["registry.k8s.io/coredns/coredns:v1.12.1", "registry.k8s.io/kube-proxy:v1.34.4"] {
            requests.extend(create_pod_and_set(namespace, "system", &container(image, &[], &["agent"])));
        }
    }
    requests
}

pub fn webhook_namespace(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = create_dkron_in(INSTALLATION);
    let deployment = format!("{}/{INSTALLATION}", collection_path("apps/v1", INSTALLATION, "deployments"));
    let restarted = json!({"kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z"});
    let mut replica = pod("dkron-ha-7c5d-x", &container("dkron-ha:0.1.0", &["/usr/local/bin/dkron-ha"], &["serve"]));
    replica["metadata"]["labels"] = json!({"app.kubernetes.io/name": INSTALLATION});
    requests.extend([
        create(&collection_path("v1", INSTALLATION, "pods"), replica),
        merge_patch(&deployment, json!({"spec": {"replicas": 3}})),
        merge_patch(&format!("{deployment}/scale"), json!({"spec": {"replicas": 0}})),
        merge_patch(&deployment, json!({"spec": {"template": {"metadata": {"annotations": restarted}}}})),
        delete(&deployment),
        delete(&format!("{}/{INSTALLATION}", collection_path("v1", INSTALLATION, "services"))),
        delete(&format!("{}/{INSTALLATION}", collection_path("v1", INSTALLATION, "serviceaccounts"))),
    ]);
    requests
}

/// Requests that uninstall dkron-ha or opt a namespace out. A broken dkron-ha must never block them.
pub fn uninstall_and_opt_out(fixture: &Fixture) -> Vec<ApiRequest> {
    let admission = api_root("admissionregistration.k8s.io/v1");
    let mut requests = Vec::new();
    for plural in ["validatingadmissionpolicies", "validatingadmissionpolicybindings"] {
        let path = format!("{admission}/{plural}/{SERVER_ACCOUNT}");
        requests.push(merge_patch(&path, json!({"metadata": {"annotations": {"team": "a"}}})));
        requests.push(delete(&path));
    }
    if fixture.has_webhook_config {
        let webhook_config = format!("{admission}/mutatingwebhookconfigurations/{INSTALLATION}");
        requests.push(merge_patch(&webhook_config, json!({"metadata": {"annotations": {"team": "a"}}})));
        requests.push(merge_patch(&webhook_config, json!({"metadata": {"labels": {INJECT: "true"}}})));
        requests.push(merge_patch(&webhook_config, json!({"webhooks": []})));
        requests.push(delete(&webhook_config));
    }
    let namespaces = format!("{}/namespaces", api_root("v1"));
    for namespace in [OPTED_IN, OPTED_OUT, UNLABELLED, INSTALLATION, "kube-system"] {
        let path = format!("{namespaces}/{namespace}");
        // The webhook is asked about this only if the namespace has the label, and the request is not from `opt-out`.
        let query = if namespace == OPTED_IN { format!("?fieldManager={OPT_OUT_MANAGER}") } else { String::new() };
        requests.push(merge_patch(&format!("{path}{query}"), json!({"metadata": {"labels": {INJECTION: null}}})));
        requests.push(merge_patch(&path, json!({"metadata": {"labels": {INJECTION: INJECTION_ENABLED}}})));
        requests.push(merge_patch(&path, json!({"metadata": {"annotations": {"dkron": "agent"}}})));
    }
    for namespace in [OPTED_IN, OPTED_OUT, UNLABELLED, INSTALLATION] {
        requests.push(delete(&format!("{namespaces}/{namespace}")));
    }
    for (name, labels) in [("new", json!({})), ("dkron", json!({INJECTION: INJECTION_ENABLED}))] {
        let metadata = json!({"name": format!("lockout-{name}"), "labels": labels});
        requests.push(create(&namespaces, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})));
    }
    requests
}

/// A tool that syncs from Git would repeat this until it gets through.
pub fn drop_label(_: &Fixture) -> Vec<ApiRequest> {
    let path = format!("{}/namespaces/{OPTED_IN}", api_root("v1"));
    vec![merge_patch(&path, json!({"metadata": {"labels": {INJECTION: null}}}))]
}
