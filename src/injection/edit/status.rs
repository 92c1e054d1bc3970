//! Records the changes of an injection for the annotation `dkron-ha.io/status`, from which `uninject` reverts them.
//!
//! Each change is recorded under a *record key*, such as `labels/dkron-ha.io/cluster` or `container/env/POD_IP`. Record
//! keys identify list items by name, because other webhooks can shift their indexes. The prefix `container/` means the
//! dkron container. Record keys are stored in the object, so their format must not change.
//!
//! Log collectors export annotations, and anything in the dkron container can hold a secret: its command, the headers
//! of a probe, or a hook. So the original values of that container stay in the pod's spec, in a variable of the init
//! container, and the annotation only says where they are.

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::common::names::annotation;
use crate::injection::json::{List, Raw, Text, objects, to_raw};
use crate::injection::object::{Metadata, Spec};

/// What the annotation has in place of each original value of the dkron container. Releases up to 0.3.0 take it for the
/// value, and print a pod that the API server rejects, because none of those fields can be a string.
pub const ORIGINALS_LOCATION: &str = "initContainers/dkron-ha-install/env/DKRON_HA_ORIGINALS";

/// The maximum total size of the replaced and removed values that are stored for `uninject`. Kubernetes limits all
/// annotations of an object to 256 KiB in total, and Linux limits a variable to 128 KiB.
const MAX_RECORDED_BYTES: usize = 64 * 1024;

objects! {
    /// The annotation of an earlier injection.
    StoredRecord {
        added: List<Text<'a>> = "added",
        was: Spec<'a> = "was",
    }
}

impl<'a> StoredRecord<'a> {
    /// The record is empty if the annotation is missing or invalid.
    pub fn read(metadata: &'a Metadata<'_>) -> Self {
        metadata.annotations.get(annotation::STATUS).map_or(Raw::ABSENT, Raw).parse_or_default()
    }

    pub fn has_added(&self, record_key: &str) -> bool {
        self.added.iter().any(|key| **key == *record_key)
    }
}

#[derive(Debug, Default)]
pub struct Record {
    /// The record keys of everything that the patch adds.
    added: Vec<String>,
    originals: Vec<Original>,
    original_bytes: usize,
}

/// A value that the patch replaces or removes.
#[derive(Debug)]
struct Original {
    record_key: String,
    value: Box<RawValue>,
}

impl Original {
    fn may_hold_secret(&self) -> bool {
        self.record_key.starts_with("container/")
    }
}

/// The originals that the annotation must not contain, which are written as an object with their record keys.
struct ContainerOriginals<'a>(&'a [Original]);

impl Serialize for ContainerOriginals<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let originals = self.0.iter().filter(|original| original.may_hold_secret());
        serializer.collect_map(originals.map(|original| (&original.record_key, &original.value)))
    }
}

/// The value of the annotation. It is stored as a string, so the order of the fields must not change.
#[derive(Serialize)]
struct Status<'a> {
    version: &'static str,
    /// The name of the dkron container.
    container: &'a str,
    added: &'a [String],
    #[serde(serialize_with = "serialize_without_secrets")]
    was: &'a [Original],
}

fn serialize_without_secrets<S: Serializer>(originals: &[Original], serializer: S) -> Result<S::Ok, S::Error> {
    let location = to_raw(&ORIGINALS_LOCATION);
    let entries = originals
        .iter()
        .map(|original| (&original.record_key, if original.may_hold_secret() { &location } else { &original.value }));
    serializer.collect_map(entries)
}

impl Record {
    pub fn add(&mut self, record_key: &[&str]) {
        self.added.push(record_key.concat());
    }

    /// Records the original value of something that is replaced or removed, unless the recorded values would then
    /// exceed `MAX_RECORDED_BYTES`.
    pub fn replace(&mut self, record_key: &[&str], old: Raw<'_>) {
        let record_key = record_key.concat();
        let bytes = self.original_bytes + record_key.len() + r#""":,"#.len() + old.0.len();
        if bytes <= MAX_RECORDED_BYTES {
            self.original_bytes = bytes;
            self.originals.push(Original { record_key, value: to_raw(&old) });
        }
    }

    /// Returns the value of the variable at [`ORIGINALS_LOCATION`], if the annotation refers to it.
    pub fn container_originals(&self) -> Option<Box<RawValue>> {
        self.originals.iter().any(Original::may_hold_secret).then(|| to_raw(&ContainerOriginals(&self.originals)))
    }

    /// Returns the value of the annotation.
    pub fn to_status(&self, container: &str) -> Box<RawValue> {
        to_raw(&Status { version: env!("CARGO_PKG_VERSION"), container, added: &self.added, was: &self.originals })
    }
}
