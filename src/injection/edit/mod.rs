//! Builds the injection patch, and records each change for the annotation `dkron-ha.io/status`.

mod status;
pub mod values;
pub mod volumes;

use serde::{Serialize, Serializer};

use super::object::Metadata;
use crate::common::names::{annotation, env};
use crate::injection::json::{Operation, Patch, Pointer, Raw, StringMap, to_raw};
use status::Record;
pub use status::{ORIGINALS_LOCATION, StoredRecord};
use values::{EnvEntry, Named};

/// If two JSON texts together have at least this many bytes, they are compared as text and not parsed, because a parsed
/// value takes about 50 times as much memory as its text.
const MAX_PARSED_COMPARISON_BYTES: usize = 16 * 1024;

/// A JSON Patch under construction, and a record of its changes for the annotation `dkron-ha.io/status`.
///
/// In all methods, `member` is the name of an object's member or a list index, and `record_key` is the name under which
/// [the annotation](status) lists the change. The record key is given as parts to concatenate.
#[derive(Debug, Default)]
pub struct Edit {
    patch: Patch,
    record: Record,
}

/// Labels or annotations, which are written in this order.
struct Entries<'a>(&'a [(&'a str, &'a str)]);

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

impl Edit {
    /// Adds a member or an item to the object or list at `parent`.
    pub fn add(&mut self, parent: &Pointer, member: &str, record_key: &[&str], value: &impl Serialize) {
        self.record.add(record_key);
        self.patch.push(Operation::Add, parent.key(member).into_string(), value);
    }

    /// Sets the member `name` of the object at `parent` to `value`, unless its current value `old` is already equal.
    /// The annotation `dkron-ha.io/status` lists the change under `name`.
    pub fn set(&mut self, old: Raw<'_>, parent: &Pointer, name: &str, value: &impl Serialize) {
        if old.is_absent() || !is_same_json(old.0, to_raw(value).get()) {
            self.overwrite(old, parent, name, &[name], value);
        }
    }

    /// Adds a member or replaces its value `old`, without comparing the two values.
    pub fn overwrite(
        &mut self,
        old: Raw<'_>,
        parent: &Pointer,
        member: &str,
        record_key: &[&str],
        value: &impl Serialize,
    ) {
        if old.is_absent() {
            self.add(parent, member, record_key, value);
        } else {
            self.record.replace(record_key, old);
            self.patch.push(Operation::Replace, parent.key(member).into_string(), value);
        }
    }

    /// Adds an empty object at `path` unless one exists. The addition is not recorded in `dkron-ha.io/status`, since
    /// `uninject` removes empty objects anyway.
    pub fn ensure_object(&mut self, exists: bool, path: &Pointer) {
        if !exists {
            self.patch.push(Operation::Add, path.as_str().to_owned(), &Entries(&[]));
        }
    }

    /// Removes a member or an item, whose value is `old`.
    pub fn remove(&mut self, parent: &Pointer, member: &str, record_key: &[&str], old: Raw<'_>) {
        self.record.replace(record_key, old);
        self.patch.push(Operation::Remove, parent.key(member).into_string(), &());
    }

    /// Sets `entries` in `map`, which is the member `field` (`labels` or `annotations`) of the metadata at
    /// `metadata_path`. Skips entries that already have the right value, and creates the map if necessary.
    pub fn merge_map(&mut self, map: &StringMap<'_>, metadata_path: &Pointer, field: &str, entries: &[(&str, &str)]) {
        let path = metadata_path.key(field);
        if map.is_empty() && !entries.is_empty() {
            for (key, _) in entries {
                self.record.add(&[field, "/", key]);
            }
            return self.patch.push(Operation::Add, path.into_string(), &Entries(entries));
        }
        for (key, value) in entries.iter().filter(|(key, value)| map.get(key) != Some(value)) {
            let old = map.get(key).map(to_raw);
            let old = old.as_ref().map_or(Raw::ABSENT, |old| Raw(old.get()));
            self.overwrite(old, &path, key, &[field, "/", key], value);
        }
    }

    /// Appends items to the list `field` of the object at `parent`. Creates the list if it is empty or absent. The
    /// annotation `dkron-ha.io/status` lists each item as `<record_prefix>/<name>`.
    pub fn append(
        &mut self,
        parent: &Pointer,
        field: &str,
        is_list_empty: bool,
        record_prefix: &str,
        items: impl IntoIterator<Item = impl Named>,
    ) {
        let items: Vec<_> = items.into_iter().collect();
        let list = parent.key(field);
        if is_list_empty && !items.is_empty() {
            for item in &items {
                self.record.add(&[record_prefix, "/", item.name()]);
            }
            return self.patch.push(Operation::Add, list.into_string(), &items);
        }
        for item in &items {
            self.add(&list, "-", &[record_prefix, "/", item.name()], item);
        }
    }

    pub fn into_patch(self) -> Patch {
        self.patch
    }

    /// Stores the original values of the dkron container in the container at `installer_path`, which this patch must
    /// have added without variables.
    pub fn write_container_originals(&mut self, installer_path: &Pointer) {
        if let Some(originals) = self.record.container_originals() {
            let variables = [EnvEntry::value(env::ORIGINALS, originals.get())];
            self.patch.push(Operation::Add, installer_path.key("env").into_string(), &variables);
        }
    }

    /// Writes the record of all changes so far into the annotation `dkron-ha.io/status`. The annotations map must
    /// already exist, or have been added by this patch.
    pub fn write_status(&mut self, metadata: &Metadata<'_>, metadata_path: &Pointer, container_name: &str) {
        let exists = metadata.annotations.get(annotation::STATUS).is_some();
        let operation = if exists { Operation::Replace } else { Operation::Add };
        let path = metadata_path.key("annotations").key(annotation::STATUS);
        self.patch.push(operation, path.into_string(), self.record.to_status(container_name).get());
    }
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
