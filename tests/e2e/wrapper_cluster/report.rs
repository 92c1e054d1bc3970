//! Reports the scenarios' measurements: one line as each scenario ends, and a table when the suite ends.

use anyhow::Result;
use test_support::report::{self, Row};

use crate::cluster::{Dkron, DkronKind};

/// This suite's columns and checks.
pub trait RowExt: Sized {
    /// Starts the results table's row for a scenario that was repeated `runs` times. `expected` describes the required
    /// result.
    fn new(scenario: &str, dkron: &Dkron, runs: usize, expected: &str) -> Self;

    /// Prints this scenario's row and adds it to the results table. Fails if any of the row's checks failed.
    fn finish(self) -> Result<()>;
}

impl RowExt for Row {
    fn new(scenario: &str, dkron: &Dkron, runs: usize, expected: &str) -> Self {
        let cells = vec![scenario.to_owned(), expected.to_owned(), dkron.to_string(), runs.to_string()];
        Self::with_cells(cells, matches!(dkron.kind(), DkronKind::Real))
    }

    fn finish(self) -> Result<()> {
        if let [scenario, _, dkron, _] = &self.cells[..] {
            println!("    {scenario} | {dkron} | {} | {}", self.measurements.join("; "), self.verdict());
        }
        self.record()
    }
}

/// Prints all rows as a Markdown table.
pub fn print_table() {
    report::print_table_of(&["scenario", "expected", "dkron", "runs"]);
}
