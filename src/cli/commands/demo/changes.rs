//! A structural diff of two Kubernetes objects, which matches list items by name rather than by position.

use serde_json::Value;

/// The path suffixes of maps and lists that the diff treats as empty when they are missing. As a result, adding a whole
/// collection such as `env` is reported as one change per entry, rather than as a single change.
const COLLECTION_PATHS: [&str; 8] =
    ["/metadata", "/labels", "/annotations", "/volumes", "/volumeMounts", "/env", "/initContainers", "/containers"];

/// A value that was added, replaced or removed.
#[derive(Debug, PartialEq)]
pub struct Change<'a> {
    /// The slash-separated path, in which a list item appears as its name: `/spec/containers/dkron/image`.
    pub path: String,
    /// Null if the value was added.
    pub old: &'a Value,
    /// Null if the value was removed.
    pub new: &'a Value,
}

/// Returns all differences between `old` and `new`, in the order in which their fields and list items appear in `new`.
/// Within each map or list, removed entries come last.
pub fn find_changes<'a>(old: &'a Value, new: &'a Value) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    collect_changes(String::new(), old, new, &mut changes);
    changes
}

fn collect_changes<'a>(path: String, old: &'a Value, new: &'a Value, changes: &mut Vec<Change<'a>>) {
    if old == new {
        return;
    }
    let (Some(old_children), Some(new_children)) = (named_children(&path, old), named_children(&path, new)) else {
        changes.push(Change { path, old, new });
        return;
    };
    let find = |children: &[(&str, &'a Value)], name: &str| {
        children.iter().find(|(other, _)| *other == name).map_or(&Value::Null, |(_, value)| *value)
    };
    let removed = old_children.iter().filter(|(name, _)| new_children.iter().all(|(other, _)| other != name));
    for (name, _) in new_children.iter().chain(removed) {
        collect_changes(format!("{path}/{name}"), find(&old_children, name), find(&new_children, name), changes);
    }
}

/// Returns the children of `value` with their names: an object's fields, or a list's items if all of them have a
/// `name`. Returns `None` for a value that the diff must compare as a whole.
fn named_children<'a>(path: &str, value: &'a Value) -> Option<Vec<(&'a str, &'a Value)>> {
    match value {
        Value::Object(map) => Some(map.iter().map(|(name, value)| (name.as_str(), value)).collect()),
        Value::Array(items) => items.iter().map(|item| Some((item["name"].as_str()?, item))).collect(),
        Value::Null => COLLECTION_PATHS.iter().any(|suffix| path.ends_with(suffix)).then(Vec::new),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn matches_list_items_by_name_and_reports_a_new_item_as_one_change() {
        let old = json!({"containers": [{"name": "a", "image": "x", "args": ["1"]}], "kept": {"b": 1}, "gone": 2});
        let new = json!({
            "containers": [{"name": "new", "image": "z"}, {"name": "a", "image": "y", "args": ["1", "2"]}],
            "env": [{"name": "V", "value": "v"}],
            "kept": {"b": 1},
        });
        let changes = find_changes(&old, &new);
        let paths: Vec<_> = changes.iter().map(|change| change.path.as_str()).collect();
        assert_eq!(paths, ["/containers/new", "/containers/a/image", "/containers/a/args", "/env/V", "/gone"]);
        assert_eq!((changes[1].old, changes[1].new), (&json!("x"), &json!("y")));
        assert_eq!((changes[4].old, changes[4].new), (&json!(2), &Value::Null));
    }
}
