//! Whether jobs are running: when they are due, which runs were missed, and which of those to catch up. The leader's
//! sidecar runs the audit, and the CLI reads its reports.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`schedule`] | when a schedule is due | no |
//! | [`zones`] | the time zones for that | no |
//! | [`rule`] | whether a run without an execution was missed | no |
//! | [`audit`] | the due times, and the evidence for the rule | no |
//! | [`history`] | a job's executions, and whether some were erased | no |
//! | [`catch_up`] | whether to start a job for a missed run | no |
//! | [`report`] | the stored list of missed runs, and how far the audit has come | no |
//! | [`state`] | whether a job is going to run | no |
//! | [`survey`] | the states of all jobs, and the live nodes | no |
//! | [`status`] | what the leader's sidecar serves, and the request to unblock a job | no |
//! | [`budget`] | how much of dkron's time the reads of executions may take | no |
//! | [`auditor`] | reads from dkron, stores the report, and starts jobs | yes |

pub mod audit;
pub mod auditor;
pub mod budget;
pub mod catch_up;
pub mod history;
mod jobs;
pub mod report;
pub mod rule;
pub mod schedule;
pub mod state;
pub mod status;
pub mod survey;
#[cfg(test)]
mod test_data;
pub mod zones;

pub use jobs::Jobs;

use crate::common::diagnostics::{self, Code};
use crate::dkron::DkronError;

/// A problem with the runs of jobs, or with their backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}: {detail}; see {}", .code.title(), .code.docs_link())]
pub struct JobError {
    pub code: Code,
    /// It may contain job names, but no other job fields, because those can contain passwords.
    pub detail: String,
}

impl JobError {
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }

    /// Creates the error for a request to dkron or the API server that failed, but may succeed when it is retried.
    pub fn transient(detail: impl Into<String>) -> Self {
        Self::new(diagnostics::JOBS_INACCESSIBLE, detail)
    }
}

impl From<DkronError> for JobError {
    fn from(error: DkronError) -> Self {
        Self::transient(error.to_string())
    }
}
