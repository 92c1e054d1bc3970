//! RFC 6902 patches: the three operations that an injector needs.

use std::ops::Range;

/// What is done with a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Adds a member, or inserts an item before an index or (`-`) at the end.
    Add,
    /// Replaces what is there.
    Replace,
    /// Removes what is there.
    Remove,
}

/// Operations in order, as JSON text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patch {
    text: String,
    paths: Vec<(Operation, Range<usize>)>,
}

impl Patch {
    /// Adds an operation at the end. Path and value come in pieces; the path is of names that Kubernetes and this program give, and needs no
    /// escapes of JSON.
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
        let begin = self.text.len();
        self.text.extend(path.iter().copied());
        self.paths.push((operation, begin..self.text.len()));
        self.text.push('"');
        if operation != Operation::Remove {
            self.text.push_str(r#","value":"#);
            self.text.extend(value.iter().copied());
        }
        self.text.push('}');
    }

    /// Puts one more item into the list, or member into the object, that is the value of the last operation.
    pub fn push_into_last(&mut self, pieces: &[&str]) {
        let end = if self.text.ends_with("]}") { "]}" } else { "}}" };
        self.text.truncate(self.text.len().saturating_sub(end.len()));
        if !self.text.ends_with(['[', '{']) {
            self.text.push(',');
        }
        self.text.extend(pieces.iter().copied());
        self.text.push_str(end);
    }

    /// What is done, and where.
    pub fn paths(&self) -> impl Iterator<Item = (Operation, &str)> {
        self.paths.iter().map(|(operation, path)| (*operation, &self.text[path.clone()]))
    }

    /// Nothing to do.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// The patch as JSON text, as `AdmissionResponse.patch` carries it (before base64).
    pub fn into_json(mut self) -> String {
        self.text.push_str(if self.is_empty() { "[]" } else { "]" });
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_written_patch_means_what_it_says() {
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
