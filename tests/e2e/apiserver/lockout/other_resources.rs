//! Requests for resources other than pods and StatefulSets. The objects are named after dkron, but must never be sent
//! to the webhook.

use dkron_ha::common::names::label::{INJECT, INJECTED};
use serde_json::{Value, json};

use super::fixture::{LOOKALIKE_API, OPTED_IN, OPTED_OUT, UNLABELLED};
use super::requests::{collection_path, create, delete, merge_patch, pod_spec, stateful_set, template};
use super::{ApiRequest, Fixture};

/// An object with the given top-level fields, and with labels that would select a pod for injection.
fn labelled_object(api: &str, kind: &str, fields: Value) -> Value {
    let metadata = json!({"name": "dkron-agent", "labels": {INJECT: "true", INJECTED: "true"}});
    let mut object = json!({"apiVersion": api, "kind": kind, "metadata": metadata});
    if let (Some(object), Value::Object(fields)) = (object.as_object_mut(), fields) {
        object.extend(fields);
    }
    object
}

/// A request for a kind that no webhook rule names. One is enough, because
/// `tests/integration/install/webhook_configuration.rs` checks the rules themselves.
pub fn config_map(_: &Fixture) -> Vec<ApiRequest> {
    let object = labelled_object("v1", "ConfigMap", json!({"data": {"run": "dkron agent --server"}}));
    vec![create(&collection_path("v1", OPTED_IN, "configmaps"), object)]
}

/// Requests for custom resources with the names of built-in ones. The webhook's rules for `pods` and `statefulsets`
/// must not match resources of the same name in another API group.
pub fn custom_resources(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for namespace in [OPTED_IN, OPTED_OUT, UNLABELLED] {
        let spec = stateful_set("dkron", &super::dkron::server())["spec"].take();
        for (plural, kind, spec) in [
            ("pods", "Pod", pod_spec(&super::dkron::server())),
            ("statefulsets", "StatefulSet", spec),
            ("dkronjobs", "DkronJob", json!({"template": template("dkron", &super::dkron::server())})),
        ] {
            let mut resource = labelled_object(LOOKALIKE_API, kind, json!({"spec": spec}));
            let collection = collection_path(LOOKALIKE_API, namespace, plural);
            requests.push(create(&collection, resource.clone()));
            resource["metadata"]["labels"] = json!({});
            requests.push(create(&collection, resource));
        }
    }
    for plural in ["pods", "statefulsets", "dkronjobs"] {
        let path = format!("{}/dkron", collection_path(LOOKALIKE_API, OPTED_IN, plural));
        requests.extend([
            merge_patch(&path, json!({"spec": {"replicas": 9}})),
            merge_patch(&format!("{path}/status"), json!({"status": {"replicas": 9}})),
            merge_patch(&path, json!({"metadata": {"labels": {"team": "a"}}})),
            delete(&path),
        ]);
    }
    requests
}
