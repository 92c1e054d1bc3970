//! Reports the scenarios' measurements: one line as each scenario ends, and a table when the suite ends.

#[path = "../../support/report/mod.rs"]
mod shared;

use std::time::Duration;

use anyhow::Result;

use crate::cluster::{Dkron, DkronKind};

pub use shared::{Row, Times};

impl Times {
    /// Counts the times that do not exceed `limit`.
    pub fn within(&self, limit: Duration) -> usize {
        self.0.iter().filter(|time| **time <= limit).count()
    }
}

impl Row {
    /// Starts the results table's row for a scenario that was repeated `runs` times. `expected` describes the required
    /// result.
    pub fn new(scenario: &str, dkron: &Dkron, runs: usize, expected: &str) -> Self {
        let cells = vec![scenario.to_owned(), expected.to_owned(), dkron.to_string(), runs.to_string()];
        Self::with_cells(cells, matches!(dkron.kind(), DkronKind::Real))
    }

    /// Prints this scenario's row and adds it to the results table. Fails if any of the row's checks failed.
    pub fn finish(self) -> Result<()> {
        if let [scenario, _, dkron, _] = &self.cells[..] {
            println!("    {scenario} | {dkron} | {} | {}", self.measurements.join("; "), self.verdict());
        }
        self.record()
    }
}

/// Prints all rows as a Markdown table, and writes it to the file that `DKRON_HA_TABLE` names.
pub fn print_table() -> Result<()> {
    shared::print_table_of(&["scenario", "expected", "dkron", "runs"])
}
