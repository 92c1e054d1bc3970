//! Helpers for inspecting Kubernetes objects in their JSON form.

use anyhow::{Result, ensure};
use dkron_ha::common::names::{DOMAIN, annotation, injected, label, path};
use serde_json::Value;

/// Fails unless `actual` equals `expected`. `what` names the value in the error.
pub fn ensure_json_eq(what: &str, actual: &Value, expected: impl Into<Value>) -> Result<()> {
    let expected = expected.into();
    ensure!(*actual == expected, "{what} is {actual}, expected {expected}");
    Ok(())
}

/// The item of a JSON array that has this `name`, or null if there is none.
pub fn find_named<'v>(list: &'v Value, name: &str) -> &'v Value {
    list.as_array().into_iter().flatten().find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

/// The `name` of each item of a JSON array.
pub fn item_names(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(|item| item["name"].as_str()).collect()
}

/// The value of a container's environment variable, or null if the variable has no literal value or is not set.
pub fn env_value<'v>(container: &'v Value, name: &str) -> &'v Value {
    &find_named(&container["env"], name)["value"]
}

/// Whether `object` has a controller reference to `owner`.
pub fn is_controlled_by(object: &Value, owner: &Value) -> bool {
    object["metadata"]["ownerReferences"].as_array().is_some_and(|references| {
        references
            .iter()
            .any(|reference| reference["controller"] == true && reference["uid"] == owner["metadata"]["uid"])
    })
}

/// Whether the pod has the `dkron-ha.io/status` annotation, and its first container runs the wrapper.
pub fn is_injected_pod(pod: &Value) -> bool {
    pod["metadata"]["annotations"][annotation::STATUS].is_string()
        && pod["spec"]["containers"][0]["command"][0] == path::WRAPPER
}

/// Whether the object contains no trace of dkron-ha.
pub fn is_untouched(object: &Value) -> bool {
    let text = object.to_string();
    !text.contains(DOMAIN) && !text.contains(path::SHARED_DIR) && !text.contains(injected::INSTALL_CONTAINER)
}

/// Whether both the StatefulSet and its pod template are labelled as injected, as 0.8.0 did.
pub fn is_injected_set(set: &Value) -> bool {
    [&set["metadata"], &set["spec"]["template"]["metadata"]]
        .iter()
        .all(|metadata| metadata["labels"][label::INJECTED] == "true")
}
