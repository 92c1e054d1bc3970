//! The table of measurements from the sidecar scenarios and the benchmark, which is printed at the end of a run.

use anyhow::Result;
use test_support::report::{self, Row};
use test_support::time_limits;

use crate::program;

/// This suite's columns and checks.
pub trait RowExt: Sized {
    /// Starts a row in the table of measurements, for a scenario and the requirement that it must meet.
    fn new(scenario: &'static str, requirement: &'static str) -> Self;

    /// Records `failure` unless `passed` is true, but only if limits are checked and the sidecar is a release binary
    /// (see [`program::sidecar_path`]). With any other binary, the row is marked as not verified.
    #[must_use]
    fn check_if_release_binary(self, passed: bool, failure: &str) -> Self;

    /// Adds the row to the table of measurements, and fails if any of its checks failed.
    fn finish(self) -> Result<()>;
}

impl RowExt for Row {
    fn new(scenario: &'static str, requirement: &'static str) -> Self {
        Self::with_cells(vec![scenario.to_owned(), requirement.to_owned()], true)
    }

    fn check_if_release_binary(mut self, passed: bool, failure: &str) -> Self {
        if program::is_release_binary() {
            return self.check(time_limits::allow(passed), failure);
        }
        self.caveat = Some("not verified: needs a release binary in DKRON_HA_PROGRAM");
        self
    }

    fn finish(self) -> Result<()> {
        self.record()
    }
}

/// Prints all rows as a Markdown table.
pub fn print_table() {
    report::print_table_of(&["scenario", "requirement"]);
}
