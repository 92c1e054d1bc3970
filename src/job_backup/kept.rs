//! Maintains the `kept` list, which retains jobs that the cluster no longer has for a manual restore. Does no I/O.
//!
//! The [backup](super::store) of a cluster has three lists. `latest` has the jobs at the last backup, and is about to
//! be replaced when [`extend`] is called. Those of its jobs that may have been lost, rather than deleted, move to
//! `kept`, where they stay for at least [`RETENTION`].

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::common::job_error::JobError;
use crate::job_definitions::items::Items;
use crate::job_definitions::list::{self, JobList, JobListBuilder};
use crate::job_definitions::one_off::Unobserved;

/// The minimum time for which a job stays in the `kept` list.
pub const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The jobs of `latest` that the cluster lacks.
#[derive(Default)]
pub struct Missing {
    /// The new `kept` list, if jobs were added to it.
    pub list: Option<JobList>,
    /// The names of the added jobs.
    pub added: Vec<String>,
    /// The names of the one-off jobs that may have run. Restoring them could repeat that run, so they are not added.
    pub one_off: Vec<String>,
}

#[derive(Deserialize)]
struct JobHeader {
    name: String,
    /// Missing in lists that an earlier release wrote.
    #[serde(rename = "dkron_ha_kept_at")]
    kept_at: Option<Timestamp>,
}

/// The compressed lists that [`extend`] combines.
pub struct Sources<'a> {
    pub latest: &'a [u8],
    pub kept: &'a [u8],
    /// When a job was last added to `kept`.
    pub kept_since: Option<Timestamp>,
}

/// Adds the jobs of `latest` that are not in `existing` to `kept`, and drops the jobs whose retention has ended.
///
/// # Errors
/// Fails if the result exceeds the size limit of a list.
pub fn extend(sources: &Sources<'_>, existing: &BTreeSet<String>, unobserved: Unobserved) -> Result<Missing, JobError> {
    let now = unobserved.now;
    let mut builder = JobListBuilder::new(list::MAX_JSON_BYTES);
    let mut missing = Missing::default();
    for_each_job(sources.latest, |header, job| {
        if existing.contains(&header.name) {
            return Ok(());
        }
        if unobserved.may_have_run(job) {
            missing.one_off.push(header.name);
        } else if builder.add_with_time(job, Some(now))? {
            missing.added.push(header.name);
        }
        Ok(())
    })?;
    if missing.added.is_empty() {
        return Ok(missing);
    }
    for_each_job(sources.kept, |header, job| {
        let kept_at = header.kept_at.or(sources.kept_since).unwrap_or(now);
        if now.duration_since(kept_at).unsigned_abs() < RETENTION {
            builder.add_with_time(job, Some(kept_at))?;
        }
        Ok(())
    })?;
    Ok(Missing { list: Some(builder.finish()?), ..missing })
}

/// Visits the jobs of a compressed list. A damaged list ends at the damage, so that it cannot block new backups.
fn for_each_job(
    compressed: &[u8],
    mut visit: impl FnMut(JobHeader, &RawValue) -> Result<(), JobError>,
) -> Result<(), JobError> {
    for job in Items::from_gzip(compressed, list::MAX_JSON_BYTES).flatten() {
        if let Ok(header) = serde_json::from_str(job.get()) {
            visit(header, &job)?;
        }
    }
    Ok(())
}
