//! The error that the job backup, the job monitor and the `jobs` commands report.

use super::diagnostics::{self, Code};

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
