//! Builds admission requests for a dkron server pod as kube-apiserver sends them, with defaults and `managedFields`.
//! The number of environment variables determines a request's size.

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// Returns an admission request of about `bytes` bytes.
pub fn request_of_size(bytes: usize) -> String {
    let base_bytes = request_with_variables(0).len();
    let bytes_per_variable = (request_with_variables(1_000).len() - base_bytes) / 1_000;
    request_with_variables(bytes.saturating_sub(base_bytes) / bytes_per_variable)
}

fn request_with_variables(variables: usize) -> String {
    let pods = json!({"group": "", "version": "v1", "resource": "pods"});
    let kind = json!({"group": "", "version": "v1", "kind": "Pod"});
    let request = json!({
        "uid": "705ab4f5-6393-11e8-b7cc-42010a800002", "kind": kind, "resource": pods,
        "requestKind": kind, "requestResource": pods,
        "name": "dkron-0", "namespace": "billing", "operation": "CREATE",
        "userInfo": {
            "username": "system:serviceaccount:kube-system:statefulset-controller", "groups": ["system:authenticated"]
        },
        "object": pod(variables), "oldObject": null, "dryRun": false,
        "options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}
    });
    json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "request": request}).to_string()
}

fn pod(variables: usize) -> Value {
    let variable = |number: usize| {
        let name = format!("BILLING_SETTING_{number:04}");
        match number % 4 {
            3 => json!({"name": name, "valueFrom": {"secretKeyRef": {"name": "billing", "key": name.to_lowercase()}}}),
            1 => json!({"name": name, "value": format!(r#"{{"level":"info","path":"/var/log/{number:08}"}}"#)}),
            _ => json!({"name": name, "value": format!("https://{number:010}.billing.svc.cluster.local:8443/v1")}),
        }
    };
    let mut pod = json!({
        "kind": "Pod", "apiVersion": "v1",
        "metadata": {
            "name": "dkron-0", "generateName": "dkron-", "namespace": "billing",
            "labels": {
                "app": "dkron", "apps.kubernetes.io/pod-index": "0", "controller-revision-hash": "dkron-6c9f7b8d5",
                "dkron-ha.io/cluster": "dkron", "dkron-ha.io/injected": "true", "dkron-ha.io/server-of": "dkron"
            },
            "annotations": {
                "dkron-ha.io/grace": "300", "dkron-ha.io/initial-cluster-size": "3", "dkron-ha.io/ordinals-start": "0"
            },
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron",
                "uid": "5b0c4a6e-1f0d-4c55-9d6b-0a1f2e3d4c5b", "controller": true, "blockOwnerDeletion": true
            }]
        },
        "spec": {
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-dkron-0"}}],
            "containers": [{
                "name": "dkron", "image": "dkron/dkron:4.0.9", "args": ["agent", "--server", "--data-dir=/data"],
                "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
                "env": (0..variables).map(variable).collect::<Vec<_>>(),
                "resources": {}, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                "readinessProbe": {
                    "httpGet": {"path": "/v1/leader", "port": "http", "scheme": "HTTP"},
                    "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3
                },
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
                "imagePullPolicy": "IfNotPresent"
            }],
            "restartPolicy": "Always", "terminationGracePeriodSeconds": 300, "dnsPolicy": "ClusterFirst",
            "serviceAccountName": "dkron-ha-server", "serviceAccount": "dkron-ha-server",
            "automountServiceAccountToken": false,
            "securityContext": {}, "hostname": "dkron-0", "subdomain": "dkron", "schedulerName": "default-scheduler"
        },
        "status": {}
    });
    if variables > 0 {
        let fields = managed_fields(&json!({"metadata": pod["metadata"], "spec": pod["spec"]}));
        pod["metadata"]["managedFields"] = json!([{
            "manager": "kube-controller-manager", "operation": "Update", "apiVersion": "v1",
            "time": "2026-12-18T12:00:00Z", "fieldsType": "FieldsV1", "fieldsV1": fields
        }]);
    }
    pod
}

/// Lists every field of `value` in the `FieldsV1` format of `managedFields`.
fn managed_fields(value: &Value) -> Value {
    let list_key = |item: &Value| item.get("name").map(|name| format!("k:{}", json!({"name": name})));
    let fields: Map<String, Value> = match value {
        Value::Object(members) => {
            members.iter().map(|(name, value)| (format!("f:{name}"), managed_fields(value))).collect()
        }
        Value::Array(items) => items.iter().filter_map(|item| Some((list_key(item)?, managed_fields(item)))).collect(),
        _ => Map::new(),
    };
    Value::Object(fields)
}

/// Collects the values that the JSON Patch in dkron-ha's admission `response` adds to the pod, so that the other
/// benchmarked webhooks can add the same values. Returns a JSON object in which each value is stored under the name of
/// the pod field that it goes into.
pub fn extract_additions(response: &[u8]) -> Result<Value> {
    let review: Value = serde_json::from_slice(response)?;
    let patch = STANDARD.decode(review["response"]["patch"].as_str().context("the response has no patch")?)?;
    let patch: Vec<Value> = serde_json::from_slice(&patch)?;
    let mut additions = json!({});
    for operation in patch {
        let path = operation["path"].as_str().context("a patch operation has no path")?.replace("~1", "/");
        if path == "/spec/initContainers/0/env" {
            additions["initContainers"][0]["env"] = operation["value"].clone();
            continue;
        }
        // A path that ends in `/-` appends to a list.
        let list_path = path.strip_suffix("/-");
        let field = list_path.unwrap_or(&path).rsplit('/').next().unwrap_or_default();
        match (list_path, additions[field].as_array_mut()) {
            (Some(_), Some(items)) => items.push(operation["value"].clone()),
            (Some(_), None) => additions[field] = json!([operation["value"]]),
            (None, _) => additions[field] = operation["value"].clone(),
        }
    }
    Ok(additions)
}
