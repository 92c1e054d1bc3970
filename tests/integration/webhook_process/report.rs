//! Prints one line of results for each scenario, and a table of all results when the suite ends.

#[path = "../../support/report/mod.rs"]
mod shared;

use anyhow::Result;

pub use shared::{Row, Times};

impl Row {
    pub fn new(scenario: &str, expected_result: &str) -> Self {
        Self::with_cells(vec![scenario.to_owned(), expected_result.to_owned()], true)
    }

    /// Prints this scenario's row and adds it to the results table. Fails if any of the row's checks failed.
    pub fn finish(self) -> Result<()> {
        if let [scenario, _] = &self.cells[..] {
            println!("    {scenario} | {} | {}", self.measurements.join("; "), self.verdict());
        }
        self.record()
    }
}

/// Prints all rows as a Markdown table, and also writes it to the file that `DKRON_HA_TABLE` names.
pub fn print_table() -> Result<()> {
    shared::print_table_of(&["scenario", "expected result"])
}
