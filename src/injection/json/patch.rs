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

/// A sequence of JSON Patch operations.
#[derive(Clone, Debug, Default)]
pub struct Patch {
    steps: Vec<Step>,
}

#[derive(Clone, Debug, Serialize)]
struct Step {
    op: Operation,
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
}

impl Patch {
    /// Appends an operation. `value` is ignored for a removal.
    pub fn push(&mut self, op: Operation, path: String, value: &(impl Serialize + ?Sized)) {
        self.steps.push(Step { op, path, value: (op != Operation::Remove).then(|| to_raw(value)) });
    }

    /// Returns each operation with its path, in order.
    pub fn operations(&self) -> impl Iterator<Item = (Operation, &str)> {
        self.steps.iter().map(|step| (step.op, &*step.path))
    }

    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the JSON text for `AdmissionResponse.patch`, before base64 encoding.
    pub fn into_json(self) -> String {
        let mut json = Vec::with_capacity(8 * 1024);
        // Writing strings and raw values into memory cannot fail, and gives UTF-8.
        let _ = serde_json::to_writer(&mut json, &self.steps);
        String::from_utf8(json).unwrap_or_default()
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
        let patch: json_patch::Patch = serde_json::from_str(&patch.into_json()).unwrap();
        let mut value = json!({"l": [1], "o": {"a/\"": 1}});
        json_patch::patch(&mut value, &patch).unwrap();
        assert_eq!(value, json!({"l": [{"q": "\""}, null], "o": {}}));
        assert_eq!(Patch::default().into_json(), "[]");
    }
}
