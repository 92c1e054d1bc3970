//! Builds a JSON Patch (RFC 6902) directly as text. Supports only the three operations that injection needs.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Adds a member to an object, or inserts an item into a list. The index `-` means the end of the list.
    Add,
    Replace,
    Remove,
}

/// A sequence of JSON Patch operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patch {
    /// The serialized operations, without the closing bracket of the list.
    text: String,
    /// Each operation, and the position of its path in `text`.
    paths: Vec<(Operation, Range<usize>)>,
}

impl Patch {
    /// Appends an operation. `path` and `value` are passed as fragments, which are concatenated without an extra
    /// allocation.
    ///
    /// The path is not JSON-escaped, so it may only contain names that Kubernetes or dkron-ha define.
    pub fn push(&mut self, operation: Operation, path: &[&str], value: &[&str]) {
        if self.text.is_empty() {
            self.text.reserve(8 * 1024);
            self.paths.reserve(32);
        }
        self.text.push(if self.text.is_empty() { '[' } else { ',' });
        self.text.push_str(match operation {
            Operation::Add => r#"{"op":"add","path":""#,
            Operation::Replace => r#"{"op":"replace","path":""#,
            Operation::Remove => r#"{"op":"remove","path":""#,
        });
        let path_start = self.text.len();
        self.text.extend(path.iter().copied());
        self.paths.push((operation, path_start..self.text.len()));
        self.text.push('"');
        if operation != Operation::Remove {
            self.text.push_str(r#","value":"#);
            self.text.extend(value.iter().copied());
        }
        self.text.push('}');
    }

    /// Appends an item or a member to the value of the last operation, which must be a list or an object.
    pub fn extend_last_value(&mut self, fragments: &[&str]) {
        let closing = if self.text.ends_with("]}") { "]}" } else { "}}" };
        self.text.truncate(self.text.len().saturating_sub(closing.len()));
        if !self.text.ends_with(['[', '{']) {
            self.text.push(',');
        }
        self.text.extend(fragments.iter().copied());
        self.text.push_str(closing);
    }

    /// Returns each operation with its path, in order.
    pub fn operations(&self) -> impl Iterator<Item = (Operation, &str)> {
        self.paths.iter().map(|(operation, range)| (*operation, &self.text[range.clone()]))
    }

    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns the JSON text for `AdmissionResponse.patch`, before base64 encoding.
    pub fn into_json(mut self) -> String {
        self.text.push_str(if self.is_empty() { "[]" } else { "]" });
        self.text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serializes_to_a_patch_that_a_json_patch_library_can_apply() {
        let mut patch = Patch::default();
        patch.push(Operation::Add, &["/l", "/0"], &[r#"{"q":"#, r#""\""}"#]);
        patch.push(Operation::Remove, &["/o/a~1b"], &[]);
        patch.push(Operation::Replace, &["/l/1"], &["null"]);
        let patch: json_patch::Patch = serde_json::from_str(&patch.into_json()).unwrap();
        let mut value = json!({"l": [1], "o": {"a/b": 1}});
        json_patch::patch(&mut value, &patch).unwrap();
        assert_eq!(value, json!({"l": [{"q": "\""}, null], "o": {}}));
        assert_eq!(Patch::default().into_json(), "[]");
    }
}
