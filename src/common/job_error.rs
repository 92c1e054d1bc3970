//! The error that the job backup, the job monitor and the `jobs` commands report.

use serde::{Deserialize, Serialize};

use super::diagnostics::{self, Code};

/// A problem with the runs of jobs, or with their backup. In JSON it is its message, as in every release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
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

impl From<JobError> for String {
    fn from(error: JobError) -> Self {
        error.to_string()
    }
}

/// A later release may give a code that is unknown here.
impl From<String> for JobError {
    fn from(message: String) -> Self {
        let parsed = message.split_once(": ").and_then(|(code, rest)| {
            let code = Code::parse(code)?;
            let rest = rest.trim_start_matches(code.title()).trim_start_matches(": ");
            Some(Self::new(code, rest.rsplit_once("; see ").map_or(rest, |(detail, _link)| detail)))
        });
        parsed.unwrap_or(Self::new(diagnostics::RUNS_NOT_CHECKED, message))
    }
}
