//! Compares an object with its desired state, so that the controller can skip server-side apply requests that would
//! change nothing.

use serde_json::Value;

/// Whether `current` contains every field of `desired`, with the same value.
///
/// Extra fields are ignored: they belong to the API server or another field manager, and an apply would keep them.
/// Lists must have the same length and order.
pub fn is_up_to_date(current: &Value, desired: &Value) -> bool {
    match (current, desired) {
        (Value::Object(current), Value::Object(desired)) => {
            desired.iter().all(|(key, desired)| current.get(key).is_some_and(|current| is_up_to_date(current, desired)))
        }
        (Value::Array(current), Value::Array(desired)) => {
            current.len() == desired.len()
                && current.iter().zip(desired).all(|(current, desired)| is_up_to_date(current, desired))
        }
        _ => current == desired,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ignores_added_fields_and_detects_changed_ones() {
        let desired = json!({"metadata": {"labels": {"a": "1"}}, "spec": {"ports": [{"port": 80}]}});
        let defaulted = json!({
            "metadata": {"labels": {"a": "1", "b": "2"}, "uid": "u"},
            "spec": {"ports": [{"port": 80, "protocol": "TCP"}], "type": "ClusterIP"},
        });
        assert!(is_up_to_date(&defaulted, &desired));
        for (pointer, value) in [
            ("/metadata/labels/a", json!("2")),
            ("/spec/ports/0/port", json!(81)),
            ("/spec/ports", json!([])),
            ("/spec", Value::Null),
        ] {
            let mut changed = defaulted.clone();
            *changed.pointer_mut(pointer).unwrap() = value;
            assert!(!is_up_to_date(&changed, &desired), "{pointer}");
        }
        assert!(!is_up_to_date(&Value::Null, &desired));
    }
}
