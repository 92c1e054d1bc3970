//! A patch under construction, with the record of what it changes.

use super::object::Metadata;
use crate::common::names::annotation;
use crate::injection::json::{Map, Operation, Part, Patch, Pointer, Raw, escaped, quoted};

/// How much text of changed and removed parts is recorded, in bytes. Kubernetes takes 256 KiB of annotations for one object, its
/// author's included.
const MOST_RECORDED: usize = 64 * 1024;

/// Operations, and what `uninject` and `kubectl describe` need to know of them: the places that were added, and what stood at others.
/// A place is called without list indexes, which other injectors shift.
#[derive(Debug, Default)]
pub struct Edit {
    patch: Patch,
    added: String,
    was: String,
}

impl Edit {
    /// Adds a member or an item of what stands at `at`.
    pub fn add(&mut self, at: &Pointer, step: &str, place: &[&str], value: &str) {
        self.record(place);
        self.patch.push(Operation::Add, &[at.as_str(), "/", step], &[value]);
    }

    /// Puts a member to a value: added, replaced, or left where it already is that.
    pub fn set(&mut self, old: Raw<'_>, at: &Pointer, name: &str, value: &str) {
        if !same(old.0, value) {
            self.put(old, at, name, &[name], value);
        }
    }

    /// Puts a member to a value that cannot be there yet.
    pub fn put(&mut self, old: Raw<'_>, at: &Pointer, step: &str, place: &[&str], value: &str) {
        if old.0.is_empty() {
            return self.add(at, step, place, value);
        }
        self.remember(place, old.0);
        self.patch.push(Operation::Replace, &[at.as_str(), "/", step], &[value]);
    }

    /// Makes sure that an object stands at `at`. An empty one needs no record.
    pub fn object(&mut self, is_there: bool, at: &Pointer) {
        if !is_there {
            self.patch.push(Operation::Add, &[at.as_str()], &["{}"]);
        }
    }

    /// Removes a member or an item.
    pub fn remove(&mut self, at: &Pointer, step: &str, place: &[&str], old: &str) {
        self.remember(place, old);
        self.patch.push(Operation::Remove, &[at.as_str(), "/", step], &[]);
    }

    /// Removes those items of the list at `at` that `goes` picks. `place` names each of them.
    pub fn remove_items<T>(
        &mut self,
        at: impl Fn() -> Pointer,
        place: &[&str],
        list: &[Part<'_, T>],
        goes: impl Fn(&T) -> bool,
    ) {
        let gone: Vec<_> = list.iter().enumerate().filter(|(_, item)| goes(item)).collect();
        match gone.as_slice() {
            [] => {}
            [(number, item)] => self.remove(&at(), &number.to_string(), place, item.text.0),
            // One by one, each removal would move all items behind it.
            several => {
                for (_, item) in several {
                    self.remember(place, item.text.0);
                }
                let kept: Vec<&str> = list.iter().filter(|item| !goes(item)).map(|item| item.text.0).collect();
                self.patch.push(Operation::Replace, &[at().as_str()], &["[", &kept.join(","), "]"]);
            }
        }
    }

    /// Adds the entries that the map `name` of the metadata at `at` lacks or holds with another value.
    pub fn merge(&mut self, map: &Map<'_>, at: &Pointer, name: &str, entries: &[(&str, &str)]) {
        let missing = entries.iter().filter(|(key, value)| map.get(key) != Some(value));
        for (number, (key, value)) in missing.enumerate() {
            if !map.is_empty() {
                let old = map.get(key).map(quoted).unwrap_or_default();
                self.put(Raw(&old), &at.key(name), &Pointer::step(key), &[name, "/", key], &quoted(value));
                continue;
            }
            if number == 0 {
                self.object(false, &at.key(name));
            }
            self.record(&[name, "/", key]);
            self.patch.push_into_last(&[&quoted(key), ":", &quoted(value)]);
        }
    }

    /// Appends items to the list `name` of what stands at `at`; it may be absent. Each has a name, which stands behind `place` in the record.
    pub fn append<'i, const PIECES: usize>(
        &mut self,
        at: &Pointer,
        name: &str,
        is_empty: bool,
        place: &str,
        items: impl IntoIterator<Item = (&'i str, [&'i str; PIECES])>,
    ) {
        for (number, (item, value)) in items.into_iter().enumerate() {
            self.record(&[place, "/", item]);
            if !is_empty {
                self.patch.push(Operation::Add, &[at.as_str(), "/", name, "/-"], &value);
                continue;
            }
            if number == 0 {
                self.patch.push(Operation::Add, &[at.as_str(), "/", name], &["[]"]);
            }
            self.patch.push_into_last(&value);
        }
    }

    fn record(&mut self, place: &[&str]) {
        push_place(&mut self.added, place);
    }

    /// Records what stood at `place`, unless that is too much.
    fn remember(&mut self, place: &[&str], old: &str) {
        if self.was.len() + old.len() <= MOST_RECORDED {
            push_place(&mut self.was, place);
            self.was.extend([":", &escaped(old)]);
        }
    }

    /// The finished patch.
    pub fn into_patch(self) -> Patch {
        self.patch
    }

    /// Notes in an annotation, beside another one, what was changed, as JSON: `added` lists places to take out again, `was` the former value of every other place.
    pub fn sign(&mut self, metadata: &Metadata<'_>, at: &Pointer, container: &str) {
        // The texts are within a text already.
        let version = concat!(r#""{\"version\":\""#, env!("CARGO_PKG_VERSION"), r#"\",\"container\":\""#);
        let (added, was) = (std::mem::take(&mut self.added), std::mem::take(&mut self.was));
        let status = [version, container, r#"\",\"added\":["#, &added, r#"],\"was\":{"#, &was, r#"}}""#];
        let is_there = metadata.annotations.get(annotation::STATUS).is_some();
        let operation = if is_there { Operation::Replace } else { Operation::Add };
        self.patch.push(operation, &[at.as_str(), "/annotations/", &Pointer::step(annotation::STATUS)], &status);
    }
}

/// Appends a place to a list of them, in quotes within a text.
fn push_place(list: &mut String, place: &[&str]) {
    if list.is_empty() {
        list.reserve(1024);
    }
    list.push_str(if list.is_empty() { r#"\""# } else { r#",\""# });
    // Names of containers are a person's, and were looked at.
    list.extend(place.iter().copied());
    list.push_str(r#"\""#);
}

/// Whether two JSON texts mean the same. Long ones have to be written alike, as an API server does: read, they take 50 times the memory.
pub fn same(old: &str, text: &str) -> bool {
    let parsed = |text| serde_json::from_str::<serde_json::Value>(text).ok();
    old == text || (!old.is_empty() && old.len() + text.len() < 16 * 1024 && parsed(old) == parsed(text))
}
