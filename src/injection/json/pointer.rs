//! JSON Pointers (RFC 6901), used as paths in patches and in rejection messages.

use std::borrow::Cow;
use std::fmt;

use json_patch::jsonptr::Token;

/// A path into a JSON document, stored in its escaped form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Pointer(Cow<'static, str>);

impl Pointer {
    /// The pointer to the whole document.
    pub fn root() -> Self {
        Self::default()
    }

    /// Wraps a pointer that is already escaped, such as `/spec/containers/0`. Does not validate it.
    pub fn new(pointer: impl Into<Cow<'static, str>>) -> Self {
        Self(pointer.into())
    }

    /// Returns the pointer to the member `name` of the object at this pointer.
    #[must_use]
    pub fn key(&self, name: &str) -> Self {
        Self([&self.0, "/", Token::new(name).encoded()].concat().into())
    }

    /// Returns the pointer to an item of the list at this pointer.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        self.key(&index.to_string())
    }

    pub fn into_string(self) -> String {
        self.0.into_owned()
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Formats the pointer like a field path in a Kubernetes error message: `spec.containers[0].name`.
    pub fn to_field_path(&self) -> String {
        let mut field_path = String::new();
        for token in self.0.split('/').skip(1).map(|token| token.replace("~1", "/").replace("~0", "~")) {
            let is_index = token.bytes().all(|byte| byte.is_ascii_digit());
            if is_index || token.contains(['.', '/']) {
                field_path.extend(["[", &token, "]"]);
            } else {
                let separator = if field_path.is_empty() { "" } else { "." };
                field_path.extend([separator, &token]);
            }
        }
        field_path
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_keys_and_unescapes_them_in_field_paths() {
        let pointer = Pointer::new("/metadata/annotations").key("dkron-ha.io/a~b");
        assert_eq!(pointer.as_str(), "/metadata/annotations/dkron-ha.io~1a~0b");
        assert_eq!(pointer.to_field_path(), "metadata.annotations[dkron-ha.io/a~b]");
    }

    #[test]
    fn field_paths_show_indexes_in_brackets() {
        assert_eq!(Pointer::new("/spec/containers").index(2).key("env").to_field_path(), "spec.containers[2].env");
    }
}
