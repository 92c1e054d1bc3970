//! What the sidecar and the CLI need to tell whether jobs are running: dkron's schedules and executions, and the
//! reports of blocked jobs and missed runs. The sidecar's `job_monitor` makes the decisions.
//!
//! | module | contents |
//! | --- | --- |
//! | [`schedule`] | when a job is due |
//! | [`status`] | the report that the leader's sidecar serves, and the request to unblock a job |
//! | [`gap_log`] | the stored list of missed runs |

pub mod gap_log;
pub mod schedule;
pub mod status;

use k8s_openapi::jiff::Timestamp;

use crate::common::diagnostics::Code;
use crate::dkron::types::Job;

/// A problem with job runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}: {detail}; see {}", .code.title(), .code.docs_link())]
pub struct RunError {
    pub code: Code,
    pub detail: String,
}

impl RunError {
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }
}

/// All jobs of a cluster.
#[derive(Debug)]
pub struct Jobs {
    /// Sorted by name.
    jobs: Vec<Job>,
    /// When the read of the list began.
    pub read_at: Timestamp,
}

impl Jobs {
    pub fn new(mut jobs: Vec<Job>, read_at: Timestamp) -> Self {
        jobs.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Self { jobs, read_at }
    }

    pub fn all(&self) -> &[Job] {
        &self.jobs
    }

    pub fn get(&self, name: &str) -> Option<&Job> {
        self.jobs.get(self.jobs.binary_search_by(|job| (*job.name).cmp(name)).ok()?)
    }
}
