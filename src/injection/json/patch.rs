//! Builds a JSON Patch (RFC 6902). Supports only the three operations that injection needs.

use serde::Serialize;
use serde_json::value::RawValue;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Adds a member to an object, or inserts an item into a list. The index `-` means the end of the list.
    Add,
    Replace,
    Remove,
}

/// Enough for the patch of a typical pod, so that the buffer does not have to grow.
const INITIAL_CAPACITY: usize = 8 * 1024;

/// A sequence of JSON Patch operations.
#[derive(Clone, Debug, Default)]
pub struct Patch {
    /// The operations as a JSON list, without the closing bracket. Each one is serialized into this buffer when it is
    /// pushed, so that its value needs no allocation and is not copied again.
    json: Vec<u8>,
    targets: Vec<Target>,
}

/// An operation without its value.
#[derive(Clone, Debug)]
struct Target {
    op: Operation,
    path: String,
}

#[derive(Serialize)]
struct Step<'a, T: ?Sized> {
    op: Operation,
    path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a T>,
}

impl Patch {
    /// Appends an operation. `value` is ignored for a removal.
    pub fn push(&mut self, op: Operation, path: String, value: &(impl Serialize + ?Sized)) {
        if self.is_empty() {
            self.json.reserve(INITIAL_CAPACITY);
            self.json.push(b'[');
        } else {
            self.json.push(b',');
        }
        let step = Step { op, path: &path, value: (op != Operation::Remove).then_some(value) };
        // This cannot fail, for the same reason as in `to_raw`.
        let _ = serde_json::to_writer(&mut self.json, &step);
        self.targets.push(Target { op, path });
    }

    /// Returns each operation with its path, in order.
    pub fn operations(&self) -> impl Iterator<Item = (Operation, &str)> {
        self.targets.iter().map(|target| (target.op, &*target.path))
    }

    pub fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    /// Returns the JSON text for `AdmissionResponse.patch`, before base64 encoding.
    pub fn into_json(mut self) -> Vec<u8> {
        self.json.extend(if self.is_empty() { &b"[]"[..] } else { b"]" });
        self.json
    }
}

/// Serializes a value once, so that it can be compared or embedded in other JSON.
///
/// That fails only for a map whose keys are not strings, or for a [`Raw`](super::Raw) that the parser has not accepted.
/// Injection has neither.
pub fn to_raw(value: &(impl Serialize + ?Sized)) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serializes_to_a_patch_that_a_json_patch_library_can_apply() {
        let mut patch = Patch::default();
        patch.push(Operation::Add, "/l/0".into(), &json!({"q": "\""}));
        patch.push(Operation::Remove, "/o/a~1\"".into(), &());
        patch.push(Operation::Replace, "/l/1".into(), &());
        let patch: json_patch::Patch = serde_json::from_slice(&patch.into_json()).unwrap();
        let mut value = json!({"l": [1], "o": {"a/\"": 1}});
        json_patch::patch(&mut value, &patch).unwrap();
        assert_eq!(value, json!({"l": [{"q": "\""}, null], "o": {}}));
        assert_eq!(Patch::default().into_json(), b"[]");
    }
}
