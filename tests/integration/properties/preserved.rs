//! Checks that injection preserves everything in an object that it has no reason to change.

use serde_json::{Map, Value};

/// Asserts that every value in `before` is unchanged in `after`, except those that injection may change. Containers,
/// volumes, environment variables and mounts are matched by name, because injection adds items to those lists.
pub fn assert_unrelated_fields_preserved(before: &Value, after: &Value, seed: u64) {
    assert_preserved(before, after, "", seed);
}

fn assert_preserved(before: &Value, after: &Value, path: &str, seed: u64) {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => {
            for (name, value) in before {
                let path = format!("{path}/{name}");
                match after.get(name) {
                    Some(new_value) => assert_preserved(value, new_value, &path, seed),
                    None => assert!(may_be_removed(&path), "seed {seed}: {path} was removed"),
                }
            }
        }
        (Value::Array(before), Value::Array(after)) if all_have_names(before) && all_have_names(after) => {
            for item in before {
                let path = format!("{path}/{}", item["name"].as_str().unwrap_or_default());
                match after.iter().find(|new_value| new_value["name"] == item["name"]) {
                    Some(new_value) => assert_preserved(item, new_value, &path, seed),
                    None => assert!(may_be_removed(&path), "seed {seed}: {path} was removed"),
                }
            }
        }
        _ if before == after => {}
        _ => assert!(may_change(path), "seed {seed}: {path} changed from {before} to {after}"),
    }
}

fn all_have_names(list: &[Value]) -> bool {
    list.iter().all(|item| item.as_object().is_some_and(|item: &Map<_, _>| item.contains_key("name")))
}

fn may_be_removed(path: &str) -> bool {
    path.ends_with("/tcpSocket") || may_change(path)
}

fn may_change(path: &str) -> bool {
    let is_in_http_probe = path.contains("Probe/httpGet");
    let fields = [
        "/command",
        "/terminationGracePeriodSeconds",
        "/podManagementPolicy",
        "/serviceName",
        "/updateStrategy",
        "/updateStrategy/type",
        "/updateStrategy/rollingUpdate",
        "/topologySpreadConstraints",
        // The following fields may differ after injection, because they change from null to a list or a map when
        // injection adds their first item, or an agent's join probe.
        "/env",
        "/volumeMounts",
        "/volumes",
        "/initContainers",
        "/labels",
        "/annotations",
        "/startupProbe",
        "/readinessProbe",
    ];
    is_in_http_probe || fields.iter().any(|field| path.ends_with(field))
}
