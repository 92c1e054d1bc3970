//! A minimal JSON Patch (RFC 6902) implementation. It is independent of both dkron-ha and the json-patch crate, so a
//! patch that relies on a quirk of either one is detected.

use serde_json::Value;

/// Returns `object` with `patch` applied. Supports `add`, `replace` and `remove`, and panics on an invalid operation.
pub fn apply(object: &Value, patch: &Value) -> Value {
    let mut object = object.clone();
    for operation in patch.as_array().expect("a list") {
        let path = operation["path"].as_str().expect("a path");
        let (parent, key) = path.rsplit_once('/').expect("a path below the root");
        let key = key.replace("~1", "/").replace("~0", "~");
        let value = operation.get("value").cloned();
        let parent =
            object.pointer_mut(parent).unwrap_or_else(|| panic!("the parent path does not exist: {operation}"));
        match (operation["op"].as_str(), parent, value) {
            (Some("add"), Value::Object(fields), Some(value)) => drop(fields.insert(key, value)),
            (Some("add"), Value::Array(items), Some(value)) if key == "-" => items.push(value),
            (Some("add"), Value::Array(items), Some(value)) => items.insert(parse_index(&key), value),
            (Some("replace"), Value::Object(fields), Some(value)) => {
                *fields.get_mut(&key).expect("an existing field") = value;
            }
            (Some("replace"), Value::Array(items), Some(value)) => items[parse_index(&key)] = value,
            (Some("remove"), Value::Object(fields), None) => {
                drop(fields.shift_remove(&key).expect("an existing field"));
            }
            (Some("remove"), Value::Array(items), None) => drop(items.remove(parse_index(&key))),
            _ => panic!("invalid or unsupported operation: {operation}"),
        }
    }
    object
}

fn parse_index(segment: &str) -> usize {
    assert!(segment == "0" || !segment.starts_with(['0', '+']), "an array index must not start with 0 or +: {segment}");
    segment.parse().expect("an array index")
}
