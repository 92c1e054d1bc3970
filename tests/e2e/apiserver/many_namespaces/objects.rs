//! Builds the requests that create a namespace, its dkron StatefulSet and the set's pods. Does no I/O.

use std::sync::LazyLock;

use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use serde_json::{Value, json};
use test_support::kubernetes::api::ApiRequest;

use crate::scenarios::{SERVERS, server_pod};

/// The number of replicas in [`SERVERS`].
pub const REPLICAS: usize = 3;

static STATEFUL_SET: LazyLock<Value> = LazyLock::new(|| parse_sample(SERVERS));

fn parse_sample(manifest: &str) -> Value {
    serde_saphyr::from_str(manifest).expect("the sample manifests are valid YAML")
}

/// The name of a namespace that exists before the restart.
pub fn existing_namespace(index: usize) -> String {
    format!("existing-{index:05}")
}

/// The name of a namespace that is created during the restart. It sorts after all existing namespaces, so that a
/// controller that works in alphabetical order does not reach it early by chance.
pub fn new_namespace(index: usize) -> String {
    format!("new-{index:03}")
}

pub fn create_namespace(name: &str) -> ApiRequest {
    let metadata = json!({"name": name, "labels": {(INJECTION): INJECTION_ENABLED}});
    ApiRequest::post("/api/v1/namespaces".to_owned(), json!({"metadata": metadata}))
}

pub fn create_stateful_set(namespace: &str) -> ApiRequest {
    ApiRequest::post(format!("/apis/apps/v1/namespaces/{namespace}/statefulsets"), STATEFUL_SET.clone())
}

/// Creates a pod of the stored StatefulSet `set`, as the StatefulSet controller would.
pub fn create_pod(set: &Value, ordinal: usize) -> ApiRequest {
    let name = format!("dkron-{ordinal}");
    let mut pod = set["spec"]["template"].clone();
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!(name);
    pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"] = json!(ordinal.to_string());
    pod["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "uid": set["metadata"]["uid"],
        "controller": true,
    }]);
    pod["spec"]["hostname"] = json!(name);
    pod["spec"]["subdomain"] = set["spec"]["serviceName"].clone();
    let mut volumes = vec![json!({"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{name}")}})];
    volumes.extend(pod["spec"]["volumes"].as_array().into_iter().flatten().cloned());
    pod["spec"]["volumes"] = volumes.into();
    let namespace = set["metadata"]["namespace"].as_str().unwrap_or_default();
    ApiRequest::post(format!("/api/v1/namespaces/{namespace}/pods"), pod)
}

/// Sends a server pod that is not yet injected through admission, without storing it.
pub fn dry_run_pod(namespace: &str) -> ApiRequest {
    ApiRequest::post(format!("/api/v1/namespaces/{namespace}/pods?dryRun=All"), parse_sample(&server_pod("probe-0")))
}
