//! Adapts the results table, which is printed at the end of a run, to the cluster suite: defines its columns, and the
//! measurements that several scenarios add to their rows.

use std::time::Duration;

use anyhow::Result;
use test_support::report::{self, Row, Times};

use crate::cluster::Cluster;
use crate::leader_watcher::LeaderStats;
use crate::ledger::Ticks;

/// This suite's columns and checks.
pub trait RowExt: Sized {
    /// Creates a scenario's row for the results table. `expected` describes in words what the scenario checks.
    fn new(cluster: &Cluster, scenario: &str, expected: &str) -> Self;

    #[must_use]
    fn measure_time(self, name: &str, time: Duration) -> Self;

    /// Adds to the row the longest time in which no dkron leader responded, and checks that it is at most 3 s.
    #[must_use]
    fn check_leader_gap(self, stats: &LeaderStats) -> Self;

    /// Adds to the row how many runs of a job that is due every second were missed or duplicated.
    #[must_use]
    fn measure_ticks(self, ticks: &Ticks) -> Self;

    /// Prints the row and adds it to the table. Returns an error that lists the failed checks, if there are any.
    fn finish(self) -> Result<()>;
}

impl RowExt for Row {
    fn new(cluster: &Cluster, scenario: &str, expected: &str) -> Self {
        Self::with_cells(vec![scenario.to_owned(), expected.to_owned()], cluster.assets.is_real_dkron)
    }

    fn measure_time(self, name: &str, time: Duration) -> Self {
        self.measure(name, Times(vec![time]))
    }

    fn check_leader_gap(self, stats: &LeaderStats) -> Self {
        let limit = Duration::from_secs(3);
        let row = self.measure_time("longest leader gap", stats.longest_gap);
        row.at_most(stats.longest_gap, limit, "the longest gap between responses from a leader")
    }

    fn measure_ticks(self, ticks: &Ticks) -> Self {
        self.measure("ticks missed", format!("{} of {}", ticks.missed, ticks.expected))
            .measure("ticks duplicated", ticks.duplicated)
    }

    fn finish(self) -> Result<()> {
        println!("    {} | {} | {}", self.cells[0], self.measurements.join("; "), self.verdict());
        self.record()
    }
}

/// Prints all rows as a Markdown table.
pub fn print_table() {
    report::print_table_of(&["scenario", "expected"]);
}
