//! Holds the jobs of a file, a backup or a cluster for the [planner](super::plan). Does no I/O.
//!
//! A [`JobSource`] keeps its list as it came, which may be compressed, and parses only a small [`JobSummary`] of each
//! job. [`JobSource::definitions`] goes through the list again for the full JSON of the jobs that are to be saved. So
//! the sidecar can restore a list of many megabytes with little memory.

use std::collections::BTreeMap;
use std::iter::Enumerate;

use serde_json::value::RawValue;

use super::definition::{self, JobSummary};
use super::items::Items;
use super::list::JobList;
use super::one_off::Unobserved;
use crate::common::diagnostics;
use crate::common::job_error::JobError;

/// A valid job list.
#[derive(Debug, PartialEq, Eq)]
pub struct JobSource {
    /// The jobs, in the order of the list.
    pub jobs: Vec<JobSummary>,
    list: EncodedList,
}

#[derive(Debug, PartialEq, Eq)]
enum EncodedList {
    Json(Vec<u8>),
    Gzip { compressed: Vec<u8>, max_json_bytes: usize },
}

impl EncodedList {
    fn items(&self) -> Items<'_> {
        match self {
            Self::Json(json) => Items::from_json(json),
            Self::Gzip { compressed, max_json_bytes } => Items::from_gzip(compressed, *max_json_bytes),
        }
    }
}

impl JobSource {
    /// Parses the JSON of a backup, or dkron's response to `GET /v1/jobs`.
    ///
    /// # Errors
    /// Fails if `json` is not an array of jobs.
    pub fn from_json(json: Vec<u8>) -> Result<Self, JobError> {
        Self::new(EncodedList::Json(json))
    }

    /// Parses a compressed job list.
    ///
    /// # Errors
    /// Fails if the data is damaged, is not an array of jobs, or has more than `max_json_bytes` of JSON.
    pub fn from_gzip(compressed: Vec<u8>, max_json_bytes: usize) -> Result<Self, JobError> {
        Self::new(EncodedList::Gzip { compressed, max_json_bytes })
    }

    /// Parses a cluster's jobs, with the marks that they have in dkron.
    ///
    /// # Errors
    /// Fails if dkron has listed something that is not a job.
    pub fn from_listing(listing: JobList) -> Result<Self, JobError> {
        let mut source = Self::from_gzip(listing.compressed, usize::MAX)?;
        source.jobs.iter_mut().for_each(|job| job.mark = listing.marks.get(&*job.name).copied());
        Ok(source)
    }

    fn new(list: EncodedList) -> Result<Self, JobError> {
        let mut jobs = Vec::new();
        for (index, item) in list.items().enumerate() {
            let fields = "it needs a string in name, and parent_job and dependent_jobs can only hold names";
            let not_a_job = || unreadable(format!("item {} of the job list is not a job: {fields}", index + 1));
            jobs.push(definition::summarize(index, &item?).ok_or_else(not_a_job)?);
        }
        jobs.shrink_to_fit();
        Ok(Self { jobs, list })
    }

    /// Disables the one-off jobs that may have run, and returns their names.
    pub fn disable_one_off_jobs(&mut self, unobserved: Unobserved) -> Vec<String> {
        let mut names = Vec::new();
        for (job, definition) in self.jobs.iter_mut().zip(self.list.items().flatten()) {
            if job.ephemeral && unobserved.may_have_run(&definition) {
                job.disabled = true;
                names.push(job.name.to_string());
            }
        }
        names
    }

    /// Prepares to read the definitions of the `needed` jobs.
    pub fn definitions<'a>(&self, needed: impl Iterator<Item = &'a JobSummary>) -> Definitions<'_> {
        let reader = || Reader { items: self.list.items().enumerate(), needed: BTreeMap::new() };
        let mut definitions = Definitions { roots: reader(), children: reader() };
        for job in needed {
            definitions.reader_for(job).needed.insert(job.index, None);
        }
        definitions
    }
}

/// Reads the jobs' complete JSON. A plan takes the jobs without a parent in the order of the list, so with a separate
/// pass for those, only children ever have to be kept in memory.
pub struct Definitions<'a> {
    roots: Reader<'a>,
    children: Reader<'a>,
}

/// One pass through the list.
struct Reader<'a> {
    items: Enumerate<Items<'a>>,
    /// The jobs that have not been taken, by index, with their definition if the reader has passed it.
    needed: BTreeMap<usize, Option<Box<RawValue>>>,
}

impl<'a> Definitions<'a> {
    /// Returns the job's JSON object.
    ///
    /// # Errors
    /// Fails if the job was not named as needed, or if its definition has already been taken.
    pub fn take(&mut self, job: &JobSummary) -> Result<Box<RawValue>, JobError> {
        let Reader { items, needed } = self.reader_for(job);
        loop {
            if let Some(definition) = needed.get_mut(&job.index).and_then(Option::take) {
                return Ok(definition);
            }
            let (index, item) = items.next().ok_or_else(|| unreadable(format!("job {} is missing", job.name)))?;
            if let Some(slot) = needed.get_mut(&index) {
                *slot = Some(item?);
            }
        }
    }

    fn reader_for(&mut self, job: &JobSummary) -> &mut Reader<'a> {
        if job.parent.is_empty() { &mut self.roots } else { &mut self.children }
    }
}

fn unreadable(detail: String) -> JobError {
    JobError::new(diagnostics::BACKUP_UNREADABLE, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_an_invalid_list_without_quoting_it() {
        for list in ["", "{}", r#""hunter2""#, r#"["hunter2"]"#, "[{}]", r#"[{"name":"a","dependent_jobs":"hunter2"}]"#]
        {
            let error = JobSource::from_json(list.into()).unwrap_err();
            assert!(
                error.code == diagnostics::BACKUP_UNREADABLE && !error.detail.contains("hunter2"),
                "{list}: {error}"
            );
        }
    }
}
