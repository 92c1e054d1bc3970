//! What the sidecar and the CLI need to tell whether jobs are running: dkron's schedules and executions, and the
//! reports of blocked jobs and missed runs. The sidecar's `job_monitor` makes the decisions.
//!
//! | module | contents |
//! | --- | --- |
//! | [`dkron`] | reads jobs, executions and the scheduler's state from dkron's HTTP API |
//! | [`grpc`] | closes an execution through dkron's gRPC API |
//! | [`schedule`] | when a job is due |
//! | [`status`] | the report that the leader's sidecar serves, and the request to unblock a job |
//! | [`gap_log`] | the stored list of missed runs |

pub mod dkron;
pub mod gap_log;
pub mod grpc;
pub mod schedule;
pub mod status;

use crate::common::diagnostics::Code;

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
