//! What the commands that name one job share, such as `jobs run` and `jobs stop`: reading the job, and common messages.

use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::terminal::text_wrap::printable;
use crate::common::diagnostics::{JOB_NOT_AVAILABLE, RUNS_NOT_CHECKED};
use crate::common::job_error::JobError;
use crate::dkron::types::{Execution, Job};
use crate::dkron::{Dkron, if_found};
use crate::job_runs::overview::response::JobsStatus;

/// Asks the sidecar in the leader's `pod` about the jobs. The error suggests `--force`.
pub async fn require_status(client: &Client, pod: &Pod) -> Result<JobsStatus, JobError> {
    let advice = "only it can tell whether the job is running; pass --force if you know that it is not";
    fetch_jobs_status(client, pod).await.map_err(|error| JobError::new(RUNS_NOT_CHECKED, format!("{error}; {advice}")))
}

pub async fn read_job(client: &Client, dkron: &Dkron<'_, PodProxy<'_>>, name: &str) -> anyhow::Result<Job> {
    ensure_valid_name(client, name)?;
    if_found(dkron.job(name).await)?.ok_or_else(|| not_found(client, name).into())
}

/// dkron allows no other characters in a name. Checking them also keeps `..` out of a URL.
pub fn ensure_valid_name(client: &Client, name: &str) -> Result<(), JobError> {
    let is_valid = !name.is_empty() && name.chars().all(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    if is_valid { Ok(()) } else { Err(not_found(client, name)) }
}

pub fn not_found(client: &Client, name: &str) -> JobError {
    let list = format!("dkron-ha jobs list -n {}", client.default_namespace());
    JobError::new(JOB_NOT_AVAILABLE, format!("no job is named {name:?}; see `{list}`"))
}

pub fn describe(execution: &Execution) -> String {
    format!("the run that started on {} at {:.0}", printable(&execution.node_name), execution.started_at)
}
