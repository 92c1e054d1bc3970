//! Reverts an injection: removes what was added, and restores what was replaced or removed.
//!
//! The changes are read from the annotation `dkron-ha.io/status`; the module `edit` describes the keys under which it
//! lists them. A StatefulSet that was injected by the first release of dkron-ha has no such annotation, so its changes
//! are reconstructed from kubectl's last applied configuration.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::edit::ORIGINALS_LOCATION;
use crate::common::names::{annotation, label, object};

const POD_MANAGEMENT_POLICY: &str = "podManagementPolicy";
const SERVICE_NAME: &str = "serviceName";
const UPDATE_STRATEGY: &str = "updateStrategy";
const SERVICE_ACCOUNT_NAME: &str = "serviceAccountName";
const DEPRECATED_SERVICE_ACCOUNT: &str = "serviceAccount";
const AUTOMOUNT_TOKEN: &str = "automountServiceAccountToken";
const GRACE_PERIOD: &str = "terminationGracePeriodSeconds";

/// The keys in `dkron-ha.io/status` that name fields of a StatefulSet's own spec. All other keys refer to its pod
/// template.
const SET_SPEC_FIELDS: [&str; 3] = [POD_MANAGEMENT_POLICY, SERVICE_NAME, UPDATE_STRATEGY];
const SERVICE_ACCOUNT_FIELDS: [&str; 3] = [SERVICE_ACCOUNT_NAME, DEPRECATED_SERVICE_ACCOUNT, AUTOMOUNT_TOKEN];

/// The contents of the annotation `dkron-ha.io/status`, which lists the changes that injection made.
#[derive(Default, Deserialize)]
struct RecordedChanges {
    /// The name of the dkron container.
    container: String,
    /// The keys of everything that injection added, such as `container/env/POD_IP`.
    added: Vec<String>,
    /// The original values of everything that injection replaced or removed, by keys of the same form as in `added`.
    #[serde(rename = "was")]
    originals: Map<String, Value>,
}

/// Reverts the injection of a Pod, a StatefulSet, or every item of a list. Returns warnings about anything that could
/// not be restored.
pub fn uninject(object: &mut Value) -> Vec<String> {
    if let Some(items) = object.get_mut("items").and_then(Value::as_array_mut) {
        return items.iter_mut().flat_map(uninject).collect();
    }
    let kind = object["kind"].as_str().unwrap_or_default();
    let title = format!("{kind} {}", object["metadata"]["name"].as_str().unwrap_or_default());
    let is_set = kind == "StatefulSet";
    if !is_injected(object) || !(is_set || kind == "Pod") {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    let RecordedChanges { container, added, originals } = match parse_annotation(object, annotation::STATUS) {
        Some(record) => record,
        None if is_set => reconstruct_record(object, &mut warnings),
        None => return vec![format!("{title} was not changed: it has no valid annotation {}", annotation::STATUS)],
    };
    let Some(originals) = resolve_originals(object, originals) else {
        return vec![format!("{title} was not changed: its original values are missing from {ORIGINALS_LOCATION}")];
    };
    // Collect the changes to revert, each as its key in `dkron-ha.io/status` and the original value to restore. A value
    // of `None` means that injection added the field, so it is removed.
    let removals = added.into_iter().map(|key| (key, None));
    let restorations = originals.into_iter().map(|(key, original)| (key, Some(original)));
    let changes: Vec<_> =
        removals.chain(restorations).filter(|(key, _)| !is_set || still_has_injected_value(object, key)).collect();
    for (key, original) in changes {
        if key == SERVICE_ACCOUNT_NAME && original.is_none() {
            // When removing `serviceAccountName`, also remove its deprecated alias `serviceAccount`. The API server has
            // copied the name to the alias, and would copy it back from there.
            set_or_remove(object, &path_of(DEPRECATED_SERVICE_ACCOUNT, &container, is_set), None);
        }
        set_or_remove(object, &path_of(&key, &container, is_set), original);
    }
    for key in [annotation::STATUS, annotation::ROLLOUT_STATUS, annotation::FORMED] {
        set_or_remove(object, &["metadata", "annotations", key], None);
    }
    set_or_remove(object, &["metadata", "labels", if is_set { label::INJECTED } else { label::LEADER }], None);
    if is_set && uses_managed_account(object) {
        warnings.push("it still uses a dkron-ha ServiceAccount, because the original one is unknown".into());
    }
    warnings.into_iter().map(|warning| format!("{title}: {warning}")).collect()
}

/// Reverts the injection of a StatefulSet that exists in a cluster, and labels its template so that its pods are not
/// injected. Returns warnings. `cluster` is the cluster whose servers it runs.
pub fn uninject_live(set: &mut Value, cluster: Option<&str>) -> Vec<String> {
    let mut warnings = restore_live(set);
    if let Some(cluster) = cluster {
        // The pods need the label `dkron-ha.io/server-of`, because agents and the headless Service still select the
        // servers by it.
        set_or_remove(set, &["spec", "template", "metadata", "labels", label::SERVER_OF], Some(cluster.into()));
        warnings.push(format!(
            "the leader will no longer be labelled, so the Service {cluster}-leader will have no endpoints"
        ));
    }
    set_or_remove(set, &["spec", "template", "metadata", "labels", label::INJECT], Some("false".into()));
    warnings
}

/// Whether the StatefulSet asks for leader-last rollouts, or has had one.
pub fn uses_leader_last(set: &Value) -> bool {
    set["spec"]["template"]["metadata"]["annotations"][annotation::ROLLOUT] == "leader-last"
        || set["metadata"]["annotations"][annotation::ROLLOUT_STATUS].is_string()
}

/// Like [`uninject`], but keeps the fields that cannot change in a cluster.
pub fn restore_live(set: &mut Value) -> Vec<String> {
    let injected_spec = set["spec"].clone();
    // Remove the `OnDelete` update strategy of leader-last rollouts, or nothing would replace the pods. This needs a
    // separate step, because `dkron-ha.io/status` does not list the change of strategy if leader-last rollouts were
    // enabled after the first injection.
    if uses_leader_last(set) {
        set_or_remove(set, &["spec", UPDATE_STRATEGY], None);
    }
    let mut warnings = uninject(set);
    set_or_remove(set, &["metadata", "annotations", annotation::ROLLOUT_STATUS], None);
    if set["spec"][UPDATE_STRATEGY]["type"] == "OnDelete" {
        warnings.push("updateStrategy is still OnDelete, so you must delete its pods yourself to update them".into());
    }
    for field in [POD_MANAGEMENT_POLICY, SERVICE_NAME] {
        let stored = &injected_spec[field];
        if set["spec"][field] != *stored {
            warnings.push(format!("{field} is immutable and stays {stored}; set this value in your manifest"));
            set_or_remove(set, &["spec", field], Some(stored.clone()));
        }
    }
    warnings
}

/// Whether a flag, script or variable in the StatefulSet's containers mentions joining. Without one, its uninjected
/// pods cannot find each other.
pub fn has_join_configuration(set: &Value) -> bool {
    let text = set["spec"]["template"]["spec"]["containers"].to_string().to_lowercase();
    // A longer word, such as `joined`, does not count.
    text.match_indices("join").any(|(at, word)| !text[at + word.len()..].starts_with(char::is_alphabetic))
}

/// Whether the object has the label `dkron-ha.io/injected`, which the webhook adds when it injects an object.
pub fn is_injected(object: &Value) -> bool {
    object["metadata"]["labels"][label::INJECTED] == "true"
}

/// Parses the value of an annotation as JSON. Returns `None` if the annotation is missing or invalid.
fn parse_annotation<T: serde::de::DeserializeOwned>(object: &Value, key: &str) -> Option<T> {
    serde_json::from_str(object["metadata"]["annotations"][key].as_str()?).ok()
}

/// Fills in the original values that the annotation only refers to. Returns `None` if the pod has lost one of them.
fn resolve_originals(pod: &Value, mut originals: Map<String, Value>) -> Option<Map<String, Value>> {
    let variable = path_of(ORIGINALS_LOCATION, "", false).into_iter().try_fold(pod, |parent, segment| match parent {
        Value::Array(items) => items.iter().find(|item| item["name"] == segment),
        _ => parent.get(segment),
    });
    let stored: Option<Value> = variable.and_then(|variable| serde_json::from_str(variable["value"].as_str()?).ok());
    for (key, original) in originals.iter_mut().filter(|(_, original)| **original == ORIGINALS_LOCATION) {
        original.clone_from(stored.as_ref()?.get(key)?);
    }
    Some(originals)
}

/// Reconstructs the changes that injection made to a StatefulSet that has no annotation `dkron-ha.io/status`.
///
/// Each field that injection may have set gets its value from kubectl's last applied configuration. A field that is not
/// found there counts as added.
fn reconstruct_record(set: &Value, warnings: &mut Vec<String>) -> RecordedChanges {
    let last_applied = parse_annotation(set, annotation::LAST_APPLIED).filter(|applied| !is_injected(applied));
    let labels = [label::INJECT, label::INJECTED, label::CLUSTER, label::SERVER_OF].map(|key| format!("labels/{key}"));
    let pinned_annotations = [
        annotation::GRACE,
        annotation::INITIAL_CLUSTER_SIZE,
        annotation::ORDINALS_START,
        annotation::DEFAULTS_VERSION,
        annotation::CLUSTER,
    ]
    .map(|key| format!("annotations/{key}"));
    let mut fields = SERVICE_ACCOUNT_FIELDS.to_vec();
    if last_applied.is_some() {
        fields.extend(SET_SPEC_FIELDS.into_iter().chain([GRACE_PERIOD]));
    } else {
        let set_fields = SET_SPEC_FIELDS.join(", ");
        warnings
            .push(format!("kept these fields because their original values are unknown: {set_fields}, {GRACE_PERIOD}"));
        if uses_managed_account(set) {
            warnings.push(format!("removed {AUTOMOUNT_TOKEN} because its original value is unknown"));
        }
    }
    let mut record = RecordedChanges::default();
    for key in labels.into_iter().chain(pinned_annotations).chain(fields.into_iter().map(str::to_owned)) {
        let original =
            last_applied.as_ref().and_then(|applied| path_of(&key, "", true).into_iter().try_fold(applied, Value::get));
        if let Some(original) = original {
            record.originals.insert(key, original.clone());
        } else {
            record.added.push(key);
        }
    }
    record
}

fn uses_managed_account(set: &Value) -> bool {
    let account = &set["spec"]["template"]["spec"][SERVICE_ACCOUNT_NAME];
    account.as_str().is_some_and(|name| object::ACCOUNTS.contains(&name))
}

/// Whether the field for `record_key` still has the value that injection gave it.
///
/// A StatefulSet's annotation `dkron-ha.io/status` dates from its first injection, so it can list fields that the user
/// has changed since. Those fields must not be reverted.
fn still_has_injected_value(set: &Value, record_key: &str) -> bool {
    let template = &set["spec"]["template"];
    match record_key {
        GRACE_PERIOD => template["spec"][GRACE_PERIOD].as_u64() == parse_annotation(template, annotation::GRACE),
        UPDATE_STRATEGY => set["spec"][UPDATE_STRATEGY]["type"] == "OnDelete",
        _ if record_key.ends_with(label::INJECT) => template["metadata"]["labels"][label::INJECT] == "true",
        _ if SERVICE_ACCOUNT_FIELDS.contains(&record_key) => uses_managed_account(set),
        _ => true,
    }
}

/// Converts a key from `dkron-ha.io/status`, such as `container/env/POD_IP`, into a path in the object. Each segment is
/// a member name, or the `name` of a list item.
fn path_of<'a>(record_key: &'a str, container: &'a str, is_set: bool) -> Vec<&'a str> {
    let is_in_template = is_set && !SET_SPEC_FIELDS.contains(&record_key);
    let mut path = if is_in_template { vec!["spec", "template"] } else { Vec::new() };
    // Split the record key only a limited number of times, because its last segment can contain slashes, as in a mount
    // path.
    match record_key.split_once('/') {
        Some((map @ ("labels" | "annotations"), key)) => path.extend(["metadata", map, key]),
        Some(("container", rest)) => {
            // `lifecycle/preStop/exec` has three segments, and keys such as `env/POD_IP` have at most two.
            let max_segments = if rest.starts_with("lifecycle") { 3 } else { 2 };
            path.extend(["spec", "containers", container].into_iter().chain(rest.splitn(max_segments, '/')));
        }
        _ => path.extend(["spec"].into_iter().chain(record_key.splitn(4, '/'))),
    }
    path
}

/// Sets the value at `path` below `parent`, or removes it if `value` is `None`. Creates missing lists and objects along
/// the path, and removes those that end up empty.
fn set_or_remove(parent: &mut Value, path: &[&str], value: Option<Value>) {
    let Some((segment, rest)) = path.split_first() else { return };
    match (parent, value) {
        (Value::Array(items), value) if rest.is_empty() => {
            items.retain(|item| item["name"] != *segment);
            items.extend(value);
        }
        (Value::Array(items), value) => {
            if let Some(item) = items.iter_mut().find(|item| item["name"] == *segment) {
                set_or_remove(item, rest, value);
            }
        }
        (Value::Object(members), Some(value)) if rest.is_empty() => {
            members.insert((*segment).into(), value);
        }
        (Value::Object(members), None) if rest.is_empty() => {
            members.shift_remove(*segment);
        }
        (Value::Object(members), value) => {
            // Create a missing member as a list if it is `volumes` or `volumeMounts`, the only lists into which items
            // are restored. Create any other member as an object.
            let empty = if segment.starts_with("volume") { json!([]) } else { json!({}) };
            let child = members.entry(*segment).or_insert(empty);
            set_or_remove(child, rest, value);
            if *child == json!([]) || *child == json!({}) {
                members.shift_remove(*segment);
            }
        }
        _ => {}
    }
}
