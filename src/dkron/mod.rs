//! The client for dkron's API that the sidecar and the CLI use. The wrapper has its own, because PID 1 has no async
//! runtime and no TLS.
//!
//! | module | contents |
//! | --- | --- |
//! | `client` | the calls of dkron's HTTP API, over any [`DkronTransport`] |
//! | [`types`] | jobs, executions and members |
//! | [`direct`] | the sidecar's transport, with TLS and credentials |
//! | [`grpc`] | the one call for which the HTTP API has no equivalent |

mod client;
pub mod direct;
pub mod grpc;
pub mod types;

use std::net::SocketAddr;

use hyper::StatusCode;

pub use client::{Dkron, DkronTransport, TOO_LARGE, Written, content_type, escape_name, parse_listed_job};

use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::json_array::MAX_ITEM_BYTES;

/// A request to dkron failed. The message contains no field of a job but its name, because the others can hold
/// passwords.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DkronError {
    /// There was no connection, so dkron has not received the request.
    #[error("failed to connect to {address}: {cause}")]
    Unreachable { address: SocketAddr, cause: String },
    #[error("dkron answered {request} with {status}")]
    Status { request: String, status: StatusCode },
    /// No decision may be based on such an answer.
    #[error("dkron's answer to GET {path} has {problem}")]
    UnknownFormat { path: String, problem: String },
    /// All other jobs of the list have been read.
    #[error("a job has over {} MiB of JSON, and was left out", MAX_ITEM_BYTES >> 20)]
    JobTooLarge,
    #[error("{0}")]
    Failed(String),
}

impl DkronError {
    /// The error as the unblocking and the audit report it.
    pub fn to_monitoring_error(&self) -> JobError {
        let code = match self {
            Self::UnknownFormat { .. } => diagnostics::API_CHANGED,
            _ => diagnostics::RUNS_NOT_CHECKED,
        };
        JobError::new(code, self.to_string())
    }
}

impl From<DkronError> for JobError {
    fn from(error: DkronError) -> Self {
        Self::transient(error.to_string())
    }
}

/// Returns `None` if a request has failed because its job does not exist.
///
/// # Errors
/// Passes on any other error.
pub fn if_found<V>(result: Result<V, DkronError>) -> Result<Option<V>, DkronError> {
    match result {
        Err(DkronError::Status { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
        result => result.map(Some),
    }
}
