//! The format of a job list: a gzip-compressed JSON array of job definitions, without dkron's runtime state. dkron's
//! own `/v1/restore` accepts the decompressed JSON.
//!
//! [`JobListBuilder`] writes such a list, and [`decompress`] or [`Items`](super::items::Items) reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use k8s_openapi::jiff::Timestamp;
use serde_json::value::{RawValue, to_raw_value};

use super::JobFields;
use super::restore_mark::{self, Mark};
use crate::common::diagnostics;
use crate::common::job_error::JobError;

/// The size limit of a list that the sidecar backs up, before compression. It bounds the memory of a restore.
pub const MAX_JSON_BYTES: usize = 16 << 20;

/// The job fields that dkron maintains itself. All other fields are backed up, including any that a later dkron adds.
pub const RUNTIME_FIELDS: [&str; 7] =
    ["id", "success_count", "error_count", "last_success", "last_error", "status", "next"];

/// The job field that lists the jobs to run after this one, in order.
pub const DEPENDENTS_FIELD: &str = "dependent_jobs";

/// The name under which a backup stores [`DEPENDENTS_FIELD`], so that dkron ignores the field when the backup is
/// restored. When dkron creates a child job, it appends the child to the parent's `dependent_jobs`. A child that was
/// already listed there would appear twice, and so run twice.
pub const BACKUP_DEPENDENTS_FIELD: &str = "dkron_ha_dependent_jobs";

/// The field of a job in the `kept` list that says when it was added to that list. dkron ignores it.
pub const KEPT_AT_FIELD: &str = "dkron_ha_kept_at";

/// All jobs of a cluster.
#[derive(Debug)]
pub struct JobList {
    /// The compressed JSON. The same jobs give the same bytes, so lists can be compared without decompressing them.
    pub compressed: Vec<u8>,
    pub names: BTreeSet<String>,
    /// The jobs that a restore has paused. `compressed` has them as they will be once they are enabled, except for
    /// those whose mark is [backed up](Mark::is_backed_up).
    pub marks: BTreeMap<String, Mark>,
}

impl JobList {
    /// Whether any job is paused with `mark`.
    pub fn has_mark(&self, mark: Mark) -> bool {
        self.marks.values().any(|other| *other == mark)
    }
}

/// Builds a [`JobList`], and compresses each job as it is added.
pub struct JobListBuilder {
    encoder: GzEncoder<Vec<u8>>,
    names: BTreeSet<String>,
    marks: BTreeMap<String, Mark>,
    remaining_bytes: usize,
}

impl JobListBuilder {
    /// Starts a list of at most `max_json_bytes` before compression.
    pub fn new(max_json_bytes: usize) -> Self {
        let encoder = GzEncoder::new(Vec::new(), Compression::default());
        Self { encoder, names: BTreeSet::new(), marks: BTreeMap::new(), remaining_bytes: max_json_bytes }
    }

    /// Adds a job, unless the list already has one with the same name. Returns whether the job was added.
    ///
    /// # Errors
    /// Fails if `job` is not an object with a name, or if the list exceeds its size limit.
    pub fn add(&mut self, job: &RawValue) -> Result<bool, JobError> {
        self.add_with_time(job, None)
    }

    /// Like [`Self::add`], but also records in the job when it was added to the `kept` list.
    pub(crate) fn add_with_time(&mut self, job: &RawValue, kept_at: Option<Timestamp>) -> Result<bool, JobError> {
        let invalid_job = || JobError::transient("dkron's job list contains an item that is not a valid job");
        let mark = restore_mark::find_mark(job.get());
        // A job with a temporary mark is stored as it will be once that mark is gone.
        let unmarked = if mark.is_some_and(|mark| !mark.is_backed_up()) {
            Some(restore_mark::set_mark(job.get(), None, false).map_err(|_| invalid_job())?)
        } else {
            None
        };
        let kept_at = kept_at.map(|time| to_raw_value(&time)).transpose().map_err(|_| invalid_job())?;
        let mut fields: JobFields<'_> =
            serde_json::from_str(unmarked.as_deref().unwrap_or(job.get())).map_err(|_| invalid_job())?;
        let name: String =
            fields.get("name").and_then(|name| serde_json::from_str(name.get()).ok()).ok_or_else(invalid_job)?;
        let separator = if self.names.is_empty() { b"[\n" } else { b",\n" };
        self.marks.extend(mark.map(|mark| (name.clone(), mark)));
        if !self.names.insert(name) {
            return Ok(false);
        }
        fields.extend(kept_at.as_deref().map(|time| (KEPT_AT_FIELD.to_owned(), time)));
        fields.retain(|field, value| !RUNTIME_FIELDS.contains(&field.as_str()) && value.get() != "null");
        if let Some(dependents) = fields.remove(DEPENDENTS_FIELD) {
            fields.insert(BACKUP_DEPENDENTS_FIELD.into(), dependents);
        }
        let mut line = separator.to_vec();
        serde_json::to_writer(&mut line, &fields).map_err(|_| invalid_job())?;
        self.write(&line)?;
        Ok(true)
    }

    /// Closes the JSON array, and returns the list.
    ///
    /// # Errors
    /// Fails if the closing bracket exceeds the size limit.
    pub fn finish(mut self) -> Result<JobList, JobError> {
        self.write(if self.names.is_empty() { b"[]\n" } else { b"\n]\n" })?;
        let compressed = self.encoder.finish().map_err(|error| compression_error(&error))?;
        Ok(JobList { compressed, names: self.names, marks: self.marks })
    }

    fn write(&mut self, json: &[u8]) -> Result<(), JobError> {
        let too_large = || {
            JobError::new(
                diagnostics::BACKUP_TOO_LARGE,
                format!("the job list exceeds {} MiB of JSON", MAX_JSON_BYTES >> 20),
            )
        };
        self.remaining_bytes = self.remaining_bytes.checked_sub(json.len()).ok_or_else(too_large)?;
        self.encoder.write_all(json).map_err(|error| compression_error(&error))
    }
}

fn compression_error(error: &io::Error) -> JobError {
    JobError::transient(format!("failed to compress the job list: {error}"))
}

/// Decompresses a job list, and returns its JSON.
///
/// # Errors
/// Fails if the data is not valid gzip, or if the JSON is longer than `max_json_bytes`.
pub fn decompress(compressed: &[u8], max_json_bytes: usize) -> Result<Vec<u8>, JobError> {
    // gzip data ends with its uncompressed size. Allocate a buffer of that size at once, because a buffer that grows
    // during decompression could take twice the memory.
    let declared_length = compressed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
    let mut json = Vec::with_capacity(declared_length.min(MAX_JSON_BYTES));
    let mut decoder = GzDecoder::new(compressed).take((max_json_bytes as u64).saturating_add(1));
    let detail = match decoder.read_to_end(&mut json) {
        Ok(length) if length <= max_json_bytes => return Ok(json),
        Ok(_) => format!("the job list exceeds {max_json_bytes} bytes of JSON"),
        Err(error) => format!("failed to decompress the job list: {error}"),
    };
    Err(JobError::new(diagnostics::BACKUP_UNREADABLE, detail))
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::value::to_raw_value;
    use serde_json::{Value, json};

    use super::*;

    pub fn job_list(jobs: &[Value]) -> JobList {
        let mut builder = JobListBuilder::new(MAX_JSON_BYTES);
        for job in jobs {
            builder.add(&to_raw_value(job).unwrap()).unwrap();
        }
        builder.finish().unwrap()
    }

    fn to_json(list: &JobList) -> Value {
        serde_json::from_slice(&decompress(&list.compressed, MAX_JSON_BYTES).unwrap()).unwrap()
    }

    #[test]
    fn keeps_the_job_definition_and_drops_runtime_fields() {
        let definition = json!({"name": "a", "disabled": true, "future_field": {"x": 1}});
        let mut after_runs = definition.clone();
        json_patch::merge(
            &mut after_runs,
            &json!({"id": "a", "success_count": 3, "next": "soon", "status": "success"}),
        );
        assert_eq!(to_json(&job_list(&[after_runs])), json!([definition]));
        assert_eq!(to_json(&job_list(&[])), json!([]));
    }

    #[test]
    fn stores_dependent_jobs_under_a_name_that_dkron_ignores() {
        let stored = to_json(&job_list(&[json!({"name": "a", "dependent_jobs": ["b"]})]));
        assert_eq!(stored, json!([{"name": "a", "dkron_ha_dependent_jobs": ["b"]}]));
    }

    #[test]
    fn stores_a_paused_job_as_it_will_be_after_the_restore() {
        let list = job_list(&[json!({"name": "a", "disabled": true, "metadata": {"dkron-ha.io/restore": "manual"}})]);
        assert_eq!(to_json(&list), json!([{"name": "a", "disabled": false}]));
        assert_eq!(list.marks, [("a".into(), Mark::Manual)].into());
    }

    #[test]
    fn enforces_size_limits_and_detects_truncation() {
        let job = json!({"name": "a", "owner": "x".repeat(100)});
        assert_eq!(
            JobListBuilder::new(100).add(&to_raw_value(&job).unwrap()).unwrap_err().code,
            diagnostics::BACKUP_TOO_LARGE
        );
        let compressed = job_list(&[job]).compressed;
        assert_eq!(decompress(&compressed, 100).unwrap_err().code, diagnostics::BACKUP_UNREADABLE);
        for length in 0..compressed.len() {
            assert_eq!(
                decompress(&compressed[..length], MAX_JSON_BYTES).unwrap_err().code,
                diagnostics::BACKUP_UNREADABLE
            );
        }
    }
}
