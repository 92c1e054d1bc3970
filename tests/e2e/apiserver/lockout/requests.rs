//! Builders for API requests, and for the objects in them. Every request is a server-side dry run.

use serde_json::{Value, json};
use test_support::kubernetes::api::ApiRequest;

const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";

fn dry_run(method: &'static str, path: &str, content_type: &'static str, body: Value) -> ApiRequest {
    let separator = if path.contains('?') { '&' } else { '?' };
    ApiRequest { method, path: format!("{path}{separator}dryRun=All"), content_type, body }
}

/// A dry-run POST of `object`. `path` is a collection, or a subresource that accepts POST, such as `eviction`.
pub fn create(path: &str, object: Value) -> ApiRequest {
    dry_run("POST", path, JSON, object)
}

pub fn replace(path: &str, object: Value) -> ApiRequest {
    dry_run("PUT", path, JSON, object)
}

pub fn merge_patch(path: &str, patch: Value) -> ApiRequest {
    dry_run("PATCH", path, MERGE_PATCH, patch)
}

/// A strategic merge patch. Unlike a JSON merge patch, it merges lists such as `containers` item by item instead of
/// replacing them.
pub fn strategic_patch(path: &str, patch: Value) -> ApiRequest {
    dry_run("PATCH", path, STRATEGIC_PATCH, patch)
}

/// A server-side apply by a field manager that has not written to the object before.
pub fn apply(path: &str, object: Value) -> ApiRequest {
    dry_run("PATCH", &format!("{path}?fieldManager=another-tool&force=true"), APPLY, object)
}

pub fn delete(path: &str) -> ApiRequest {
    dry_run("DELETE", path, JSON, Value::Null)
}

/// The path of a resource collection in a namespace. `api` is `v1` or `<group>/<version>`.
pub fn collection_path(api: &str, namespace: &str, plural: &str) -> String {
    format!("{}/namespaces/{namespace}/{plural}", api_root(api))
}

/// The path prefix of an API group version.
pub fn api_root(api: &str) -> String {
    if api.contains('/') { format!("/apis/{api}") } else { format!("/api/{api}") }
}

/// A container that meets the `restricted` Pod Security Standard, which the webhook's own namespace enforces.
pub fn container(image: &str, command: &[&str], args: &[&str]) -> Value {
    let mut container = json!({
        "name": "main",
        "image": image,
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    if !command.is_empty() {
        container["command"] = json!(command);
    }
    if !args.is_empty() {
        container["args"] = json!(args);
    }
    container
}

/// A pod spec with this container as its only one.
pub fn pod_spec(container: &Value) -> Value {
    json!({
        "containers": [container],
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
    })
}

pub fn pod(name: &str, container: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": pod_spec(container)})
}

/// A pod template with this `app` label.
pub fn template(app: &str, container: &Value) -> Value {
    json!({"metadata": {"labels": {"app": app}}, "spec": pod_spec(container)})
}

pub fn stateful_set(name: &str, container: &Value) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": name},
        "spec": {
            "serviceName": name,
            "replicas": 3,
            "selector": {"matchLabels": {"app": name}},
            "template": template(name, container),
        },
    })
}

/// Dry-run requests that create a pod and a StatefulSet with this container.
pub fn create_pod_and_set(namespace: &str, name: &str, container: &Value) -> [ApiRequest; 2] {
    [
        create(&collection_path("v1", namespace, "pods"), pod(&format!("{name}-0"), container)),
        create(&collection_path("apps/v1", namespace, "statefulsets"), stateful_set(name, container)),
    ]
}
