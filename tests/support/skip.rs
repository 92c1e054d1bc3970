//! Reports a test that did not run.
//!
//! A line with `SKIPPED: ` means that a selected test could not run, for example for lack of a tool. `.ci/run` repeats
//! those lines in its summary, and fails on them with `--strict`.

use std::io::{self, Write as _};
use std::thread;

/// Ends a scenario whose precondition does not hold. The suite lists it as ignored.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotApplicable(pub &'static str);

/// Reports that the calling `#[test]` cannot run. The standard harness has no such outcome, and counts it as passed.
pub fn report(reason: &str) {
    let line = format!("SKIPPED: {}: {reason}\n", thread::current().name().unwrap_or_default());
    // The harness would capture `eprintln!`, and discard it.
    _ = io::stderr().write_all(line.as_bytes());
}
