//! The report's gaps with their misses, in the format of the releases that reported nothing else. They have stored it
//! under its own key of the ConfigMap, and `jobs missed -o json` prints it as `gaps`.

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::gap::TRANSFER_LENGTH;
use super::{Cause, Gap, Miss, Outcome, Report};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapLog {
    /// The gaps that have misses, and the latest gap. The oldest comes first.
    pub gaps: Vec<LoggedGap>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedGap {
    pub start: Timestamp,
    pub end: Timestamp,
    pub missed: Vec<MissedRuns>,
    pub unknown: Vec<UnknownRuns>,
    /// The number of further jobs with missed or unknown runs, which did not fit into the log.
    #[serde(default)]
    pub omitted: usize,
}

/// The runs of one job that were due in a gap and have no execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MissedRuns {
    pub job: String,
    pub runs: usize,
    pub first_due: Timestamp,
    pub last_due: Timestamp,
    /// Whether more runs than `runs` were due in the gap.
    pub at_least: bool,
}

/// A job that may have missed a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnknownRuns {
    pub job: String,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GapSummary {
    pub start: Timestamp,
    pub end: Timestamp,
    pub missed_runs: usize,
    pub missed_jobs: usize,
    pub unknown_jobs: usize,
}

impl GapSummary {
    pub fn is_transfer(self) -> bool {
        self.end.duration_since(self.start) <= TRANSFER_LENGTH
    }
}

impl Report {
    pub fn gap_log(&self) -> GapLog {
        let is_logged = |gap: &&Gap| self.is_notable(gap) || Some(*gap) == self.gaps.last();
        GapLog { gaps: self.gaps.iter().filter(is_logged).map(|gap| self.log_gap(gap)).collect() }
    }

    fn log_gap(&self, gap: &Gap) -> LoggedGap {
        let mut logged = LoggedGap { start: gap.start, end: gap.end, omitted: gap.omitted, ..LoggedGap::default() };
        logged.missed.reserve_exact(self.misses_in(gap).count());
        for Miss { job, runs, first_due, last_due, at_least, outcome, .. } in self.misses_in(gap).cloned() {
            match outcome {
                Outcome::Unknown { reason, .. } => logged.unknown.push(UnknownRuns { job, reason }),
                _ => logged.missed.push(MissedRuns { job, runs, first_due, last_due, at_least }),
            }
        }
        // List the jobs with the fewest missed runs first. One missed daily run matters more than many missed ticks.
        logged.missed.sort_unstable_by(|a, b| (a.runs, &a.job, a.first_due).cmp(&(b.runs, &b.job, b.first_due)));
        logged
    }

    pub fn summarize_gap(&self, gap: &Gap) -> GapSummary {
        let missed = || self.misses_in(gap).filter(|miss| !miss.is_unknown());
        GapSummary {
            start: gap.start,
            end: gap.end,
            missed_runs: missed().fold(0, |sum, miss| miss.runs.saturating_add(sum)),
            missed_jobs: missed().count(),
            unknown_jobs: self.misses_in(gap).filter(|miss| miss.is_unknown()).count().saturating_add(gap.omitted),
        }
    }

    /// Adds the gaps that the sidecar of an earlier release has logged since this report was written. Their runs are
    /// never caught up, because an operator may already have dealt with them.
    pub fn import(&mut self, log: GapLog) {
        let known_until = self.gaps.last().map(|gap| gap.end);
        for LoggedGap { start, end, missed, unknown, omitted } in log.gaps {
            if Some(end) <= known_until {
                continue;
            }
            let template = Miss::new("", end, Cause::NoScheduler);
            self.misses.extend(missed.into_iter().map(|MissedRuns { job, runs, first_due, last_due, at_least }| {
                Miss { job, runs, first_due, last_due, at_least, lost_at: Some(end), ..template.clone() }
            }));
            self.misses.extend(unknown.into_iter().map(|UnknownRuns { job, reason }| Miss {
                job,
                runs: 0,
                outcome: Outcome::unknown(reason),
                ..template.clone()
            }));
            self.gaps.push(Gap { start, end, stopped_by: end, omitted, ..Gap::default() });
        }
        self.sort_misses();
    }
}
