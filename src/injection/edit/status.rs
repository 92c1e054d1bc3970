//! Records the changes of an injection for the annotation `dkron-ha.io/status`, from which `uninject` reverts them.
//!
//! Each change is recorded under a *record key*, such as `labels/dkron-ha.io/cluster` or `container/env/POD_IP`. Record
//! keys identify list items by name, because other webhooks can shift their indexes. The prefix `container/` means the
//! dkron container. Record keys are stored in the object, so their format must not change.

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::injection::json::{Raw, to_raw};

/// The maximum total size of the replaced and removed values that `dkron-ha.io/status` stores for `uninject`. It must
/// leave room for the user's annotations, because Kubernetes limits all annotations of an object to 256 KiB in total.
const MAX_RECORDED_BYTES: usize = 64 * 1024;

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

/// The value of the annotation. It is stored as a string, so the order of the fields must not change.
#[derive(Serialize)]
struct Status<'a> {
    version: &'static str,
    /// The name of the dkron container.
    container: &'a str,
    added: &'a [String],
    #[serde(serialize_with = "serialize_by_key")]
    was: &'a [Original],
}

fn serialize_by_key<S: Serializer>(originals: &[Original], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(originals.iter().map(|original| (&original.record_key, &original.value)))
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

    /// Returns the value of the annotation.
    pub fn to_status(&self, container: &str) -> Box<RawValue> {
        to_raw(&Status { version: env!("CARGO_PKG_VERSION"), container, added: &self.added, was: &self.originals })
    }
}
