//! Builds the injection patch, and records each change for the annotation `dkron-ha.io/status`, from which `uninject`
//! reverts the changes.
//!
//! Each change is recorded under a *record key*, such as `labels/dkron-ha.io/cluster` or `container/env/POD_IP`. Record
//! keys identify list items by name, because other webhooks can shift their indexes. The prefix `container/` means the
//! dkron container. Record keys are stored in the object, so their format must not change.

pub mod service_account;
pub mod volumes;

use super::object::Metadata;
use crate::common::names::annotation;
use crate::injection::json::{Operation, Patch, Pointer, Raw, StringMap, WithRaw, escaped, quoted};

/// The maximum total size of the replaced and removed values that `dkron-ha.io/status` stores for `uninject`. It must
/// leave room for the user's annotations, because Kubernetes limits all annotations of an object to 256 KiB in total.
const MAX_RECORDED_BYTES: usize = 64 * 1024;

/// If two JSON texts together have at least this many bytes, they are compared as text and not parsed, because a parsed
/// value takes about 50 times as much memory as its text.
const MAX_PARSED_COMPARISON_BYTES: usize = 16 * 1024;

/// A JSON Patch under construction, and a record of its changes for the annotation `dkron-ha.io/status`.
///
/// In all methods, `value` is JSON text, `token` is an escaped member name or a list index, and `record_key` is the
/// name under which the annotation lists the change, such as `container/env/POD_IP`. The record key is given as
/// fragments to concatenate.
#[derive(Debug, Default)]
pub struct Edit {
    patch: Patch,
    /// The names (record keys) of everything that the patch adds, for the list `added` in the annotation
    /// `dkron-ha.io/status`. They are already escaped for use inside the annotation's string.
    added_keys: String,
    /// The values that the patch replaces or removes, each under the name (record key) of its change, for the object
    /// `was` in the annotation `dkron-ha.io/status`. They are already escaped for use inside the annotation's string.
    original_values: String,
}

impl Edit {
    /// Adds a member or an item to the object or list at `parent`.
    pub fn add(&mut self, parent: &Pointer, token: &str, record_key: &[&str], value: &str) {
        self.record_addition(record_key);
        self.patch.push(Operation::Add, &[parent.as_str(), "/", token], &[value]);
    }

    /// Sets the member `name` of the object at `parent` to `value`, unless its current value `old` is already equal.
    /// The annotation `dkron-ha.io/status` lists the change under `name`.
    pub fn set(&mut self, old: Raw<'_>, parent: &Pointer, name: &str, value: &str) {
        if !is_same_json(old.0, value) {
            self.overwrite(old, parent, name, &[name], value);
        }
    }

    /// Adds a member or replaces its value `old`, without comparing the two values.
    pub fn overwrite(&mut self, old: Raw<'_>, parent: &Pointer, token: &str, record_key: &[&str], value: &str) {
        if old.is_absent() {
            self.add(parent, token, record_key, value);
        } else {
            self.record_original(record_key, old.0);
            self.patch.push(Operation::Replace, &[parent.as_str(), "/", token], &[value]);
        }
    }

    /// Adds an empty object at `path` unless one exists. The addition is not recorded in `dkron-ha.io/status`, since
    /// `uninject` removes empty objects anyway.
    pub fn ensure_object(&mut self, exists: bool, path: &Pointer) {
        if !exists {
            self.patch.push(Operation::Add, &[path.as_str()], &["{}"]);
        }
    }

    /// Removes a member or an item. `old` is its JSON text.
    pub fn remove(&mut self, parent: &Pointer, token: &str, record_key: &[&str], old: &str) {
        self.record_original(record_key, old);
        self.patch.push(Operation::Remove, &[parent.as_str(), "/", token], &[]);
    }

    /// Removes the items of `list` that match `should_remove`, and records each of them under `record_key` in the
    /// annotation `dkron-ha.io/status`.
    pub fn remove_items<T>(
        &mut self,
        list_path: impl Fn() -> Pointer,
        record_key: &[&str],
        list: &[WithRaw<'_, T>],
        should_remove: impl Fn(&T) -> bool,
    ) {
        let removed: Vec<_> = list.iter().enumerate().filter(|(_, item)| should_remove(item)).collect();
        match removed.as_slice() {
            [] => {}
            [(index, item)] => self.remove(&list_path(), &index.to_string(), record_key, item.raw.0),
            // To remove several items, replace the whole list, because each single removal would shift the indexes of
            // all later items.
            several => {
                for (_, item) in several {
                    self.record_original(record_key, item.raw.0);
                }
                let kept: Vec<&str> = list.iter().filter(|item| !should_remove(item)).map(|item| item.raw.0).collect();
                self.patch.push(Operation::Replace, &[list_path().as_str()], &["[", &kept.join(","), "]"]);
            }
        }
    }

    /// Sets `entries` in `map`, which is the member `field` (`labels` or `annotations`) of the metadata at
    /// `metadata_path`. Skips entries that already have the right value, and creates the map if necessary.
    pub fn merge_map(&mut self, map: &StringMap<'_>, metadata_path: &Pointer, field: &str, entries: &[(&str, &str)]) {
        let changed = entries.iter().filter(|(key, value)| map.get(key) != Some(value));
        for (index, (key, value)) in changed.enumerate() {
            let record_key = [field, "/", key];
            if map.is_empty() {
                if index == 0 {
                    self.ensure_object(false, &metadata_path.key(field));
                }
                self.record_addition(&record_key);
                self.patch.extend_last_value(&[&quoted(key), ":", &quoted(value)]);
            } else {
                let old = map.get(key).map(quoted).unwrap_or_default();
                let token = Pointer::escape_token(key);
                self.overwrite(Raw(&old), &metadata_path.key(field), &token, &record_key, &quoted(value));
            }
        }
    }

    /// Appends items to the list `field` of the object at `parent`. Creates the list if it is empty or absent.
    ///
    /// Each item is given as its name and the fragments of its JSON. The annotation `dkron-ha.io/status` lists it as
    /// `<record_prefix>/<name>`.
    pub fn append<'i, const FRAGMENTS: usize>(
        &mut self,
        parent: &Pointer,
        field: &str,
        is_list_empty: bool,
        record_prefix: &str,
        items: impl IntoIterator<Item = (&'i str, [&'i str; FRAGMENTS])>,
    ) {
        for (index, (name, value)) in items.into_iter().enumerate() {
            self.record_addition(&[record_prefix, "/", name]);
            if is_list_empty {
                if index == 0 {
                    self.patch.push(Operation::Add, &[parent.as_str(), "/", field], &["[]"]);
                }
                self.patch.extend_last_value(&value);
            } else {
                self.patch.push(Operation::Add, &[parent.as_str(), "/", field, "/-"], &value);
            }
        }
    }

    fn record_addition(&mut self, record_key: &[&str]) {
        push_record_key(&mut self.added_keys, record_key);
    }

    /// Records the original value of something that is replaced or removed, unless the recorded values would then
    /// exceed `MAX_RECORDED_BYTES`.
    fn record_original(&mut self, record_key: &[&str], old: &str) {
        if self.original_values.len() + old.len() <= MAX_RECORDED_BYTES {
            push_record_key(&mut self.original_values, record_key);
            self.original_values.extend([":", &escaped(old)]);
        }
    }

    pub fn into_patch(self) -> Patch {
        self.patch
    }

    /// Writes the record of all changes so far into the annotation `dkron-ha.io/status`. The annotations map must
    /// already exist, or have been added by this patch.
    ///
    /// The record is a JSON object. `version` is the version of dkron-ha, `container` is the name of the dkron
    /// container, `added` lists the record keys of additions, and `was` maps the other record keys to original values.
    pub fn write_status(&mut self, metadata: &Metadata<'_>, metadata_path: &Pointer, container_name: &str) {
        let added_keys = std::mem::take(&mut self.added_keys);
        let original_values = std::mem::take(&mut self.original_values);
        // The status annotation's value is JSON inside a JSON string, so its quotes are escaped.
        let status = [
            concat!(r#""{\"version\":\""#, env!("CARGO_PKG_VERSION"), r#"\",\"container\":\""#),
            container_name,
            r#"\",\"added\":["#,
            &added_keys,
            r#"],\"was\":{"#,
            &original_values,
            r#"}}""#,
        ];
        let exists = metadata.annotations.get(annotation::STATUS).is_some();
        let operation = if exists { Operation::Replace } else { Operation::Add };
        let token = Pointer::escape_token(annotation::STATUS);
        self.patch.push(operation, &[metadata_path.as_str(), "/annotations/", &token], &status);
    }
}

/// Appends `record_key`, the name of a change in `dkron-ha.io/status`, to a comma-separated list, in escaped quotes.
fn push_record_key(list: &mut String, record_key: &[&str]) {
    if list.is_empty() {
        list.reserve(1024);
    }
    list.push_str(if list.is_empty() { r#"\""# } else { r#",\""# });
    // The record key needs no JSON escaping. Container names are the only user input in it, and `Workload::analyze` has
    // validated them.
    list.extend(record_key.iter().copied());
    list.push_str(r#"\""#);
}

/// Whether two JSON texts have the same value.
///
/// Texts that together reach `MAX_PARSED_COMPARISON_BYTES` only match if they are identical. That is enough for texts
/// from the API server, which always serializes equal values to the same text.
pub fn is_same_json(old: &str, new: &str) -> bool {
    if old == new {
        return true;
    }
    let parse = |json| serde_json::from_str::<serde_json::Value>(json).ok();
    !old.is_empty() && old.len() + new.len() < MAX_PARSED_COMPARISON_BYTES && parse(old) == parse(new)
}
