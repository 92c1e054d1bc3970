//! Collects each scenario's measurements and checks as a row, and prints all rows as a table when the suite ends.
//! Each suite defines its own leading columns.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};

use crate::time_limits;

/// The factor by which time limits are extended when a scenario runs with the fake dkron. The fake's timings say
/// nothing about real dkron, and CI machines can pause for seconds, so the extended limits only detect a scenario that
/// is stuck.
const FAKE_DKRON_TIME_FACTOR: u32 = 5;

static ROWS: Mutex<Vec<Row>> = Mutex::new(Vec::new());

/// Repeated measurements of one duration, displayed as minimum, median and maximum.
#[derive(Clone, Debug, Default)]
pub struct Times(pub Vec<Duration>);

impl Times {
    pub fn push(&mut self, time: Duration) {
        self.0.push(time);
        self.0.sort();
    }

    pub fn median(&self) -> Duration {
        self.0.get(self.0.len() / 2).copied().unwrap_or_default()
    }

    /// Counts the times that do not exceed `limit`.
    pub fn within(&self, limit: Duration) -> usize {
        self.0.iter().filter(|time| **time <= limit).count()
    }

    pub fn longest(&self) -> Duration {
        self.0.last().copied().unwrap_or_default()
    }
}

impl FromIterator<Duration> for Times {
    fn from_iter<I: IntoIterator<Item = Duration>>(times: I) -> Self {
        let mut sorted: Vec<_> = times.into_iter().collect();
        sorted.sort();
        Self(sorted)
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time: Duration| time.as_secs_f64();
        match self.0.as_slice() {
            [] => f.write_str("-"),
            [only] => write!(f, "{:.2} s", seconds(*only)),
            [first, .., last] => {
                write!(f, "{:.2} / {:.2} / {:.2} s", seconds(*first), seconds(self.median()), seconds(*last))
            }
        }
    }
}

/// One scenario's row in the table of results that a suite prints when it ends.
#[derive(Clone, Debug)]
pub struct Row {
    /// The leading columns, such as the scenario and its expected result.
    pub cells: Vec<String>,
    pub measurements: Vec<String>,
    /// The checks that failed.
    pub failures: Vec<String>,
    /// Why the row proves nothing about real dkron, even if all its checks pass.
    pub caveat: Option<&'static str>,
    /// The factor by which `at_most` multiplies its time limit. It is 1 with real dkron, and larger with the fake
    /// dkron.
    pub time_factor: u32,
}

impl Row {
    /// A row with these leading columns. `real` says whether the scenario used real dkron.
    pub fn with_cells(cells: Vec<String>, real: bool) -> Self {
        let (caveat, time_factor) =
            if real { (None, 1) } else { (Some("passed with the fake dkron"), FAKE_DKRON_TIME_FACTOR) };
        Self { cells, measurements: Vec::new(), failures: Vec::new(), caveat, time_factor }
    }

    /// Adds a measurement.
    #[must_use]
    pub fn measure(mut self, what: &str, value: impl fmt::Display) -> Self {
        self.measurements.push(format!("{what} {value}"));
        self
    }

    /// Records `failure` unless `passed` is true.
    #[must_use]
    pub fn check(mut self, passed: bool, failure: &str) -> Self {
        if !passed {
            self.failures.push(failure.to_owned());
        }
        self
    }

    /// Records a failure if `time` exceeds `limit`, and [time limits are checked](time_limits).
    #[must_use]
    pub fn at_most(self, time: Duration, limit: Duration, what: &str) -> Self {
        let limit = limit * self.time_factor;
        let text = format!("{what} took {:.2} s, more than {:.2} s", time.as_secs_f64(), limit.as_secs_f64());
        self.check(time_limits::allow(time <= limit), &text)
    }

    /// Adds this row to the suite's table of results, and fails if any of the row's checks failed.
    pub fn record(self) -> Result<()> {
        let faults = self.failures.join("; ");
        rows().push(self);
        if !faults.is_empty() {
            bail!("{faults}");
        }
        Ok(())
    }

    pub fn verdict(&self) -> &'static str {
        if self.failures.is_empty() { self.caveat.unwrap_or("passed") } else { "FAILED" }
    }

    fn line(&self) -> String {
        format!("| {} | {} | {} |\n", self.cells.join(" | "), self.measurements.join("; "), self.verdict())
    }
}

fn rows() -> MutexGuard<'static, Vec<Row>> {
    ROWS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Prints the recorded scenario results, if any, as a Markdown table whose leading columns have the headings `cells`.
pub fn print_table_of(cells: &[&str]) {
    let rows = rows();
    if rows.is_empty() {
        return;
    }
    let names = cells.join(" | ");
    let line = "| --- ".repeat(cells.len() + 2);
    let head = format!("| {names} | measured (min / median / max) | verdict |\n{line}|\n");
    let mut text: String = [head].into_iter().chain(rows.iter().map(Row::line)).collect();
    if !time_limits::are_checked() {
        text.push_str("\nLimits on time and memory were not checked. Set DKRON_HA_LEVEL=nightly to check them.\n");
    }
    println!("{text}");
}
