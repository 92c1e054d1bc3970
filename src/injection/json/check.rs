//! Checks that a patch applies to an object, before the patch is sent.
//!
//! The check is needed because the API server fails a request whose patch does not apply, regardless of the webhook's
//! `failurePolicy`.

use super::{List, Operation, Patch, Presence, Raw, StringMap, Text, WithRaw};

/// A parsed JSON value that the paths of a patch can be resolved against.
pub trait Node {
    /// Whether the document contains this value. Most types do not distinguish an empty value from an absent one.
    fn is_present(&self) -> bool;

    /// Returns the member or item for one token of a JSON Pointer, or `None` if it is absent or was skipped during
    /// parsing.
    fn child(&self, _token: &str) -> Option<&dyn Node> {
        None
    }

    /// The number of items of a list, and 0 for any other value.
    fn item_count(&self) -> usize {
        0
    }
}

impl Patch {
    /// Checks that the path of each operation exists in `object`, or lies under a value that the patch added earlier.
    ///
    /// # Errors
    /// Returns the first path that cannot be resolved.
    pub fn check_applies_to(&self, object: &dyn Node) -> Result<(), &str> {
        let mut parents = Lookup { root: object, path: "", node: Some(object) };
        for (index, (operation, path)) in self.operations().enumerate() {
            let slash = memchr::memrchr(b'/', path.as_bytes()).ok_or(path)?;
            let (parent_path, last_token) = (&path[..slash], &path[slash + 1..]);
            let applies = parents.find(parent_path).is_some_and(|parent| can_apply(operation, parent, last_token));
            if !applies && !self.adds_before(index, parent_path) {
                return Err(path);
            }
        }
        Ok(())
    }

    /// Whether one of the first `count` operations adds `path`, or a value above it.
    fn adds_before(&self, count: usize, path: &str) -> bool {
        self.operations().take(count).any(|(operation, added)| operation == Operation::Add && path.starts_with(added))
    }
}

/// Resolves paths, and remembers the last one. The next operation usually has the same parent, or one below it.
struct Lookup<'a> {
    root: &'a dyn Node,
    path: &'a str,
    node: Option<&'a dyn Node>,
}

impl<'a> Lookup<'a> {
    fn find(&mut self, path: &'a str) -> Option<&'a dyn Node> {
        if path != self.path {
            let below_last = path.strip_prefix(self.path).and_then(|rest| rest.strip_prefix('/'));
            self.node = match (self.node, below_last) {
                (Some(last), Some(tokens)) => descend(last, tokens),
                _ => descend(self.root, path.trim_start_matches('/')),
            };
            self.path = path;
        }
        self.node
    }
}

fn descend<'a>(start: &'a dyn Node, tokens: &str) -> Option<&'a dyn Node> {
    tokens.split_terminator('/').try_fold(start, |node, token| node.child(token))
}

/// Whether `operation` can be applied to the member or item `token` of `parent`.
fn can_apply(operation: Operation, parent: &dyn Node, token: &str) -> bool {
    match operation {
        Operation::Add => token.parse::<usize>().map_or(parent.is_present(), |index| index <= parent.item_count()),
        Operation::Replace | Operation::Remove => parent.child(token).is_some_and(Node::is_present),
    }
}

impl Node for Text<'_> {
    fn is_present(&self) -> bool {
        !self.is_empty()
    }
}

impl Node for Presence {
    fn is_present(&self) -> bool {
        self.0
    }
}

impl Node for Raw<'_> {
    fn is_present(&self) -> bool {
        !self.is_absent()
    }

    /// Treats every member of an unparsed JSON object as existing. That is safe because code that patches such a member
    /// has parsed the object itself.
    fn child(&self, _: &str) -> Option<&dyn Node> {
        self.0.starts_with('{').then_some(self)
    }
}

impl Node for StringMap<'_> {
    fn is_present(&self) -> bool {
        !self.is_empty()
    }

    /// If the map has the key `token`, returns the map itself rather than the entry's value, so that an entry with an
    /// empty value also counts as present.
    fn child(&self, token: &str) -> Option<&dyn Node> {
        self.get(&token.replace("~1", "/").replace("~0", "~")).map(|_| self as &dyn Node)
    }
}

impl<T: Node, const MAX: usize> Node for List<T, MAX> {
    fn is_present(&self) -> bool {
        !self.is_empty()
    }

    fn child(&self, token: &str) -> Option<&dyn Node> {
        self.get(token.parse::<usize>().ok()?).map(|item| item as &dyn Node)
    }

    fn item_count(&self) -> usize {
        self.len()
    }
}

impl<T: Node> Node for WithRaw<'_, T> {
    fn is_present(&self) -> bool {
        self.raw.is_present()
    }

    fn child(&self, token: &str) -> Option<&dyn Node> {
        (**self).child(token)
    }

    fn item_count(&self) -> usize {
        (**self).item_count()
    }
}

impl<T: Node> Node for Option<T> {
    fn is_present(&self) -> bool {
        self.is_some()
    }

    fn child(&self, token: &str) -> Option<&dyn Node> {
        self.as_ref()?.child(token)
    }
}

impl<T: Node> Node for Box<T> {
    fn is_present(&self) -> bool {
        (**self).is_present()
    }

    fn child(&self, token: &str) -> Option<&dyn Node> {
        (**self).child(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::injection::json::objects;

    objects! {
        Object {
            list: List<Object<'a>> = "list",
            map: StringMap<'a> = "map",
            raw: Raw<'a> = "raw",
        }
    }

    fn applies(operations: &[(Operation, &str)]) -> bool {
        let object: Object<'_> = serde_json::from_str(r#"{"list":[{},{"raw":{"a":1}}],"map":{"a/b":"c"}}"#).unwrap();
        let mut patch = Patch::default();
        for (operation, path) in operations {
            patch.push(*operation, (*path).to_owned(), &());
        }
        patch.check_applies_to(&object).is_ok()
    }

    #[test]
    fn accepts_only_paths_that_exist_or_were_added_earlier() {
        use Operation::{Add, Remove, Replace};
        for valid in [
            [(Add, "/raw"), (Add, "/raw/x"), (Replace, "/raw/x")],
            [(Add, "/list/-"), (Add, "/list/2"), (Remove, "/list/1")],
            [(Replace, "/list/1/raw/a"), (Remove, "/map/a~1b"), (Add, "/map/c")],
        ] {
            assert!(applies(&valid), "{valid:?}");
        }
        for invalid in [
            (Add, "/raw/x"),
            (Add, "/list/3"),
            (Add, "/none/x"),
            (Remove, "/list/2"),
            (Replace, "/map/c"),
            (Remove, "/raw"),
        ] {
            assert!(!applies(&[invalid]), "{invalid:?}");
        }
    }
}
