//! Prints one line of results for each scenario, and a table of all results when the suite ends.

use anyhow::Result;
use test_support::report::{self, Row};

/// This suite's columns and checks.
pub trait RowExt: Sized {
    fn new(scenario: &str, expected_result: &str) -> Self;

    /// Prints this scenario's row and adds it to the results table. Fails if any of the row's checks failed.
    fn finish(self) -> Result<()>;
}

impl RowExt for Row {
    fn new(scenario: &str, expected_result: &str) -> Self {
        Self::with_cells(vec![scenario.to_owned(), expected_result.to_owned()], true)
    }

    fn finish(self) -> Result<()> {
        if let [scenario, _] = &self.cells[..] {
            println!("    {scenario} | {} | {}", self.measurements.join("; "), self.verdict());
        }
        self.record()
    }
}

/// Prints all rows as a Markdown table.
pub fn print_table() {
    report::print_table_of(&["scenario", "expected result"]);
}
