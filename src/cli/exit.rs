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

/// Prints the output of a command whose exit code is a verdict. That code must not depend on whether the reader has
/// closed the pipe.
pub fn print_before_verdict(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// For a command that only prints: it is no error if the reader closes the pipe early, as `head` does. A broken
/// connection to the API server stays an error, because the client's error only has the broken pipe as a cause.
pub fn allow_closed_output(result: anyhow::Result<Exit>) -> anyhow::Result<Exit> {
    let write_error = result.as_ref().err().and_then(|error| error.downcast_ref::<io::Error>());
    if write_error.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe) { Ok(Exit::Success) } else { result }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_connection_is_not_taken_for_a_closed_output() {
        let broken_pipe = || io::Error::from(io::ErrorKind::BrokenPipe);
        let output_error = anyhow::Error::from(broken_pipe()).context("printing");
        assert_eq!(allow_closed_output(Err(output_error)).ok(), Some(Exit::Success));
        let connection_error = kube::Error::Service(Box::new(broken_pipe()));
        assert!(allow_closed_output(Err(connection_error.into())).is_err());
    }
}
