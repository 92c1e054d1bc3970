//! The enabled jobs as the audit last saw them. dkron does not record when a job was created, changed or cleared, so that
//! only shows in the difference between two job lists.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::dkron::types::Job;

/// The lists have one entry for each job, in the same order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownJobs {
    /// The sorted [fingerprints](Job::fingerprint). If this is `None`, every job counts as known.
    #[serde(rename = "knownJobs")]
    fingerprints: Option<Vec<u32>>,
    /// The numbers of [results](Job::results). The stored ones are lower bounds, and earlier releases store none.
    #[serde(rename = "knownResults")]
    results: Vec<u32>,
    /// The [checksums of the tags](Job::tags_checksum). Earlier releases store none.
    #[serde(rename = "knownTags", skip_serializing_if = "Vec::is_empty")]
    tags: Vec<u32>,
}

/// How a job differs from what was known about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It has been created, enabled or rescheduled.
    New,
    /// Its counters have gone down, because it was cleared, created again or restored.
    LostResults,
    /// Its counters have gone up. That is only news if the known ones were not read from the stored report.
    GainedResults,
}

impl KnownJobs {
    pub fn new<'a>(jobs: impl Iterator<Item = &'a Job>) -> Self {
        let mut jobs: Vec<_> = jobs.collect();
        jobs.sort_by_cached_key(|job| job.fingerprint());
        Self {
            fingerprints: Some(jobs.iter().map(|job| job.fingerprint()).collect()),
            results: jobs.iter().map(|job| job.results()).collect(),
            tags: jobs.iter().map(|job| job.tags_checksum()).collect(),
        }
    }

    /// The job's position in the lists. Several jobs can have the same fingerprint.
    fn find(&self, job: &Job) -> Option<Range<usize>> {
        let (known, fingerprint) = (self.fingerprints.as_ref()?, job.fingerprint());
        Some(known.partition_point(|other| *other < fingerprint)..known.partition_point(|other| *other <= fingerprint))
    }

    pub fn had_other_tags(&self, job: &Job) -> bool {
        let tags = self.find(job).and_then(|same| self.tags.get(same)).unwrap_or_default();
        !tags.is_empty() && !tags.contains(&job.tags_checksum())
    }

    pub fn find_change(&self, job: &Job) -> Option<Change> {
        let same = self.find(job)?;
        if same.is_empty() {
            return Some(Change::New);
        }
        let results = self.results.get(same)?;
        if results.iter().all(|known| job.results() < *known) {
            Some(Change::LostResults)
        } else {
            results.iter().all(|known| job.results() > *known).then_some(Change::GainedResults)
        }
    }

    /// Whether `later` has to be stored. A counter that only rises further is not worth a write.
    pub fn is_outdated_by(&self, later: &Self) -> bool {
        let has_changed = |(old, new): (&u32, &u32)| new < old || (*old == 0 && *new > 0);
        self.fingerprints != later.fingerprints
            || self.tags != later.tags
            || self.results.len() != later.results.len()
            || self.results.iter().zip(&later.results).any(has_changed)
    }
}
