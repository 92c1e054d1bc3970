//! Turns the result of a command into an exit code and, on an error, a message on stderr.

use std::io::{self, Write};
use std::process::ExitCode;

use crate::common::k8s::error::describe;

/// The result of a command that ran to completion. clap uses exit code 2 for usage errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Success = 0,
    /// An object was rejected, a check failed, or a cluster does not have exactly one leader.
    Failure = 1,
    /// `jobs diff` has failed. Its exit code 1 means that something differs.
    Trouble = 2,
    /// No check failed, but some could not be run.
    Inconclusive = 3,
}

/// Prints the error, if there is one, and returns the process's exit code. An error is exit code 1.
pub fn report(result: anyhow::Result<Exit>) -> ExitCode {
    match result {
        Ok(exit) => ExitCode::from(exit as u8),
        Err(error) => {
            // If stderr cannot be written to, the exit code still reports the failure.
            _ = writeln!(io::stderr(), "dkron-ha: {}", describe_error(&error));
            ExitCode::FAILURE
        }
    }
}

/// Returns the message of an error with its causes. The Kubernetes client's own messages end in a debug dump, so use this
/// instead of anyhow's alternate format.
pub fn describe_error(error: &anyhow::Error) -> String {
    let mut parts = Vec::new();
    for cause in error.chain() {
        if let Some(error) = cause.downcast_ref::<kube::Error>() {
            parts.push(describe(error));
            break;
        }
        parts.push(cause.to_string());
    }
    parts.join(": ")
}
