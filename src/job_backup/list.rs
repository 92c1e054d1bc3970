//! What people have set of each job, as a list that dkron's `/v1/restore` takes, compressed. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::value::RawValue;

use super::Problem;
use crate::common::diagnostics;

/// The longest list that a label updater copies, before compression: a restore has all of it in memory.
pub const LONGEST: usize = 16 << 20;

/// What dkron writes into a job by itself. All else is kept, also what a later dkron adds.
const DKRONS_OWN: [&str; 7] = ["id", "success_count", "error_count", "last_success", "last_error", "status", "next"];

/// The jobs that run after this one, in their order.
pub const DEPENDENTS: &str = "dependent_jobs";

/// The same in a list of ours, under a name that dkron ignores: it adds each child to its parent's once more, and would run it twice.
pub const DEPENDENTS_ASIDE: &str = "dkron_ha_dependent_jobs";

/// A job, each field as dkron wrote it.
pub type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// All jobs of a cluster. The same jobs give the same bytes.
#[derive(Debug)]
pub struct List {
    /// JSON, in gzip.
    pub packed: Vec<u8>,
    /// Of all jobs.
    pub names: BTreeSet<String>,
}

/// A list that is being written.
pub struct Packer {
    packed: GzEncoder<Vec<u8>>,
    names: BTreeSet<String>,
    room: usize,
}

impl Packer {
    /// For so many bytes of JSON.
    pub fn new(room: usize) -> Self {
        Self { packed: GzEncoder::new(Vec::new(), Compression::default()), names: BTreeSet::new(), room }
    }

    /// Adds a job, unless it is there already; says whether it was new.
    ///
    /// # Errors
    /// It is no job, or there is no room for it.
    pub fn add(&mut self, job: &RawValue) -> Result<bool, Problem> {
        let no_job = || Problem::failed("dkron lists something that is no job");
        let mut job: Fields<'_> = serde_json::from_str(job.get()).map_err(|_| no_job())?;
        let name = job.get("name").and_then(|name| serde_json::from_str(name.get()).ok()).ok_or_else(no_job)?;
        let mut line = if self.names.is_empty() { b"[\n" } else { b",\n" }.to_vec();
        if !self.names.insert(name) {
            return Ok(false);
        }
        job.retain(|field, value| !DKRONS_OWN.contains(&&**field) && value.get() != "null");
        if let Some(dependents) = job.remove(DEPENDENTS) {
            job.insert(DEPENDENTS_ASIDE.into(), dependents);
        }
        serde_json::to_writer(&mut line, &job).map_err(|_| no_job())?;
        self.write(&line).map(|()| true)
    }

    /// The list.
    ///
    /// # Errors
    /// There is no room for its end.
    pub fn finish(mut self) -> Result<List, Problem> {
        self.write(if self.names.is_empty() { b"[]\n" } else { b"\n]\n" })?;
        Ok(List { packed: self.packed.finish().map_err(|error| unpacked(&error))?, names: self.names })
    }

    fn write(&mut self, text: &[u8]) -> Result<(), Problem> {
        let full = || Problem::new(diagnostics::COPY_TOO_LARGE, format!("more than {} MiB of JSON", LONGEST >> 20));
        self.room = self.room.checked_sub(text.len()).ok_or_else(full)?;
        self.packed.write_all(text).map_err(|error| unpacked(&error))
    }
}

fn unpacked(error: &io::Error) -> Problem {
    Problem::failed(format!("not compressed: {error}"))
}

/// The JSON of a packed list, of `longest` bytes at most.
///
/// # Errors
/// It is no gzip, is damaged, or is longer.
pub fn unpack(packed: &[u8], longest: usize) -> Result<Vec<u8>, Problem> {
    // gzip ends with the length of its text; growing towards that would take twice the memory.
    let length = packed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
    let mut text = Vec::with_capacity(length.min(LONGEST));
    match GzDecoder::new(packed).take((longest as u64).saturating_add(1)).read_to_end(&mut text) {
        Ok(length) if length <= longest => Ok(text),
        Ok(_) => Err(Problem::new(diagnostics::COPY_UNREADABLE, format!("more than {longest} bytes of JSON"))),
        Err(error) => Err(Problem::new(diagnostics::COPY_UNREADABLE, error.to_string())),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::value::to_raw_value;
    use serde_json::{Value, json};

    use super::*;

    pub fn list(jobs: &[Value]) -> List {
        let mut packer = Packer::new(LONGEST);
        for job in jobs {
            packer.add(&to_raw_value(job).unwrap()).unwrap();
        }
        packer.finish().unwrap()
    }

    fn read(list: &List) -> Value {
        serde_json::from_slice(&unpack(&list.packed, LONGEST).unwrap()).unwrap()
    }

    #[test]
    fn what_people_set_is_kept_and_what_dkron_counts_is_not() {
        let set = json!({"name": "a", "disabled": true, "of_a_later_dkron": {"x": 1}});
        let mut ran = set.clone();
        json_patch::merge(&mut ran, &json!({"id": "a", "success_count": 3, "next": "soon", "status": "success"}));
        assert_eq!(read(&list(&[ran])), json!([set]));
        assert_eq!(read(&list(&[])), json!([]));
    }

    #[test]
    fn dkron_does_not_find_the_dependents_that_it_would_double() {
        let read = read(&list(&[json!({"name": "a", "dependent_jobs": ["b"]})]));
        assert_eq!(read, json!([{"name": "a", "dkron_ha_dependent_jobs": ["b"]}]));
    }

    #[test]
    fn limits_hold_both_ways_and_damage_is_seen() {
        let job = json!({"name": "a", "owner": "x".repeat(100)});
        assert_eq!(Packer::new(100).add(&to_raw_value(&job).unwrap()).unwrap_err().code, diagnostics::COPY_TOO_LARGE);
        let packed = list(&[job]).packed;
        assert_eq!(unpack(&packed, 100).unwrap_err().code, diagnostics::COPY_UNREADABLE);
        for length in 0..packed.len() {
            assert_eq!(unpack(&packed[..length], LONGEST).unwrap_err().code, diagnostics::COPY_UNREADABLE);
        }
    }
}
