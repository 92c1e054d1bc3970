//! Compares the objects of two installations, such as one made with Helm and one made with `dkron-ha manifests`.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::{Map, Value, json};
use test_support::kubernetes::kubectl::Kubectl;

use crate::corpus;
use crate::json_diff::differences;

/// Objects keyed by `<kind> <name>`.
pub type ObjectsByName = BTreeMap<String, Value>;

/// The metadata fields that the API server sets on each object.
const SERVER_SET_FIELDS: [&str; 5] = ["uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"];

/// The annotations that kubectl, Helm and the Deployment controller add for their own bookkeeping.
const TOOL_ANNOTATIONS: [&str; 4] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "meta.helm.sh/release-name",
    "meta.helm.sh/release-namespace",
    "deployment.kubernetes.io/revision",
];
const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";

/// Indexes the objects by kind and name. Unlike `normalize`, it leaves all of their fields as they are.
pub fn index_by_name(objects: &[Value]) -> ObjectsByName {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    objects
        .iter()
        .map(|object| (format!("{} {}", text(&object["kind"]), text(&object["metadata"]["name"])), object.clone()))
        .collect()
}

/// Fetches the stored version of each object. Objects that do not exist are omitted.
pub fn fetch_live(kubectl: &Kubectl, objects: &[Value]) -> Result<Vec<Value>> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
    let found = kubectl.run(&["get", "--ignore-not-found", "-o=json", "-f=-"], Some(&list))?.ok()?;
    if found.stdout.is_empty() { Ok(Vec::new()) } else { corpus::parse_objects(found.stdout.as_bytes()) }
}

/// Removes the fields that differ even between equivalent installations of dkron-ha, such as UIDs.
pub fn normalize(mut object: Value) -> Value {
    let Some(fields) = object.as_object_mut() else { return object };
    fields.shift_remove("status");
    if let Some(metadata) = fields.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| !SERVER_SET_FIELDS.contains(&field.as_str()));
        remove_keys(metadata, "annotations", &TOOL_ANNOTATIONS);
        remove_keys(metadata, "labels", &[MANAGED_BY_LABEL]);
    }
    // Remove a Service's cluster IP, because the API server allocates a new one for each installation.
    if let Some(spec) = fields.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !["clusterIP", "clusterIPs"].contains(&field.as_str()));
    }
    object
}

/// Removes `keys` from the map `metadata[field]`, and removes that map if it ends up empty.
fn remove_keys(metadata: &mut Map<String, Value>, field: &str, keys: &[&str]) {
    let Some(map) = metadata.get_mut(field).and_then(Value::as_object_mut) else { return };
    map.retain(|key, _| !keys.contains(&key.as_str()));
    if map.is_empty() {
        metadata.shift_remove(field);
    }
}

/// Returns one line for each difference between two installations.
pub fn compare(first: &ObjectsByName, second: &ObjectsByName) -> Vec<String> {
    let mut lines = Vec::new();
    for name in first.keys().chain(second.keys().filter(|name| !first.contains_key(*name))) {
        match (first.get(name), second.get(name)) {
            (Some(left), Some(right)) => {
                lines.extend(differences(left, right).into_iter().map(|line| format!("{name} {line}")));
            }
            (Some(_), None) => lines.push(format!("{name}: only in the first installation")),
            (None, _) => lines.push(format!("{name}: only in the second installation")),
        }
    }
    lines
}
