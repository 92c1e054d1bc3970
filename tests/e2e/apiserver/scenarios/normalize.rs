//! Makes the result of the webhook comparable with the result of `dkron-ha inject`.
//!
//! The webhook receives an object after the API server has applied its defaults, whereas the output of `inject` gets
//! those defaults only after the injection. That order causes a few differences, which this module removes.

use std::collections::BTreeSet;

use dkron_ha::common::names::{annotation, env};
use serde_json::{Value, json};

/// The API server names a pod's token volume with this prefix and a random suffix.
const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";

/// Metadata that differs between two dry runs of the same object in different namespaces.
const IGNORED_METADATA: [&str; 4] = ["uid", "creationTimestamp", "managedFields", "namespace"];

/// Removes the expected differences between the results of the webhook and of `dkron-ha inject`: generated metadata,
/// the namespace, the name and position of the token volume, and the values from before the injection that the
/// `dkron-ha.io/status` annotation records.
pub fn normalize_injected(mut object: Value) -> Value {
    let has_generated_name = object["metadata"]["generateName"].is_string();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|field, _| !IGNORED_METADATA.contains(&field.as_str()));
        if has_generated_name {
            metadata.shift_remove("name");
        }
    }
    if object["kind"] == "Pod" {
        normalize_volumes(&mut object);
        remove_container_originals(&mut object);
    }
    normalize_status_annotation(&mut object);
    object
}

/// Removes the variable to which the annotation `dkron-ha.io/status` refers for the dkron container's original values.
fn remove_container_originals(pod: &mut Value) {
    if let Some(installer) = pod.pointer_mut("/spec/initContainers/0").and_then(Value::as_object_mut)
        && installer.get("env").is_some_and(|variables| variables[0]["name"] == env::ORIGINALS)
    {
        installer.shift_remove("env");
    }
}

fn normalize_volumes(pod: &mut Value) {
    rename_token_volume_and_sort(&mut pod["spec"]["volumes"], "name");
    for list in ["containers", "initContainers"] {
        for container in pod["spec"][list].as_array_mut().into_iter().flatten() {
            rename_token_volume_and_sort(&mut container["volumeMounts"], "mountPath");
        }
    }
}

/// Removes the random suffix from the token volume's name in a list of volumes or mounts, and sorts that list.
fn rename_token_volume_and_sort(list: &mut Value, sort_key: &str) {
    let Some(items) = list.as_array_mut() else { return };
    for item in items.iter_mut() {
        if item["name"].as_str().is_some_and(|name| name.starts_with(TOKEN_VOLUME_PREFIX)) {
            item["name"] = TOKEN_VOLUME_PREFIX.into();
        }
    }
    items.sort_by_key(|item| item[sort_key].to_string());
}

fn normalize_status_annotation(object: &mut Value) {
    let text = object["metadata"]["annotations"][annotation::STATUS].as_str();
    if let Some(status) = text.and_then(|text| serde_json::from_str::<Value>(text).ok()) {
        object["metadata"]["annotations"][annotation::STATUS] = summarize_status(&status);
    }
}

/// Reduces a `dkron-ha.io/status` annotation to the set of fields that the injection changed.
///
/// The annotation's lists of added and of replaced fields are merged, because they differ for a field that Kubernetes
/// gives a default: the webhook sees the default and records the field as replaced, whereas `dkron-ha inject` records
/// it as added.
fn summarize_status(status: &Value) -> Value {
    let added = status["added"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let replaced = status["was"].as_object().into_iter().flat_map(|originals| originals.keys()).map(String::as_str);
    let fields: BTreeSet<_> = added.chain(replaced).collect();
    json!({"version": status["version"], "container": status["container"], "fields": fields})
}
