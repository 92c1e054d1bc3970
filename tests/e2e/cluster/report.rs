//! Adapts the results table, which is printed at the end of a run, to the cluster suite: defines its columns, and the
//! measurements that several scenarios add to their rows.

#[path = "../../support/report/mod.rs"]
mod shared;

use std::time::Duration;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::leader_watcher::LeaderStats;
use crate::pod_client::jobs::Ticks;

pub use shared::{Row, Times};

impl Row {
    /// Creates a scenario's row for the results table. `expected` describes in words what the scenario checks.
    pub fn new(cluster: &Cluster, scenario: &str, expected: &str) -> Self {
        Self::with_cells(vec![scenario.to_owned(), expected.to_owned()], cluster.assets.is_real_dkron)
    }

    #[must_use]
    pub fn measure_time(self, name: &str, time: Duration) -> Self {
        self.measure(name, Times(vec![time]))
    }

    /// Adds to the row the longest time in which no dkron leader responded, and checks that it is at most 3 s.
    #[must_use]
    pub fn check_leader_gap(self, stats: &LeaderStats) -> Self {
        let limit = Duration::from_secs(3);
        let row = self.measure_time("longest leader gap", stats.longest_gap);
        row.at_most(stats.longest_gap, limit, "the longest gap between responses from a leader")
    }

    /// Adds to the row how many runs of a job that is due every second were missed or duplicated.
    #[must_use]
    pub fn measure_ticks(self, ticks: &Ticks) -> Self {
        self.measure("ticks missed", format!("{} of {}", ticks.missed, ticks.expected))
            .measure("ticks duplicated", ticks.duplicated)
    }

    /// Prints the row and adds it to the table. Returns an error that lists the failed checks, if there are any.
    pub fn finish(self) -> Result<()> {
        println!("    {} | {} | {}", self.cells[0], self.measurements.join("; "), self.verdict());
        self.record()
    }
}

/// Prints all rows as a Markdown table, and writes it to the file that `DKRON_HA_TABLE` names.
pub fn print_table() -> Result<()> {
    shared::print_table_of(&["scenario", "expected"])
}
