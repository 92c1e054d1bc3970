//! Compares when jobs were due, which runs reported to the `Ledger` server, and what dkron recorded. This module does
//! no I/O.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::history::Records;
use super::jobs::{Job, Schedule};
use super::ledger::Run;
use crate::pod_client::jobs::Executions;

/// A job run that starts up to this many seconds after it was due counts as late, and not as missed. The limit allows
/// for dkron 4.1, which retries a run for 47 s.
const MAX_DELAY: u64 = 60;

/// What became of the job runs that were due in an interval. Each entry in the lists names a job and a time, which
/// helps to find the run in the logs.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub due: usize,
    /// The runs that were due, but never started. They include retries, children, and runs on further nodes.
    pub missed: Vec<String>,
    /// The runs that started more often than they were due.
    pub duplicated: Vec<String>,
    /// The runs that started, but never ended.
    pub killed: Vec<String>,
    /// The runs that ended, but of whose success dkron has no record.
    pub unrecorded: Vec<String>,
    /// The jobs with `concurrency: forbid` whose latest execution dkron still shows as running, so that it starts no
    /// further run.
    pub blocked: Vec<String>,
    /// The longest time in which no run started. In an undisturbed cluster this is 1 s, because the job `heartbeat`
    /// runs every second.
    pub longest_gap: Duration,
}

impl Report {
    /// Builds the report for the runs that were due in `interval`, which is in Unix seconds. Those runs must have had
    /// enough time to end.
    pub fn count(jobs: &[Job], runs: &[Run], records: &Records, interval: &Range<u64>) -> Self {
        let mut report = Self { longest_gap: longest_gap(runs, interval), ..Self::default() };
        for job in jobs {
            report.add(job, runs, records.get(&job.name).unwrap_or(&Executions::new()), interval);
        }
        report
    }

    fn add(&mut self, job: &Job, runs: &[Run], executions: &Executions, interval: &Range<u64>) {
        let label = |time: u64| run_label(&job.name, time);
        let mut served = BTreeSet::new();
        let mut dispatches = BTreeSet::new();
        for run in runs.iter().filter(|run| run.job == job.name) {
            let record = executions.values().find(|execution| execution.output.trim() == run.id);
            let dispatched = record.map_or(run.started.as_secs(), |record| record.due);
            // The child of a one-off job can only belong to that one run, however long its siblings have taken.
            let earliest = match job.schedule {
                Schedule::At(due) if job.parent.is_some() => due,
                _ => dispatched - MAX_DELAY,
            };
            let due_times = (earliest..=dispatched).rev().filter(|time| job.schedule.is_due(*time));
            let due = due_times.clone().next().unwrap_or(dispatched);
            let is_repeat =
                record.is_some_and(|record| !dispatches.insert((record.group, job.on_all_of.map(|_| &record.node))));
            // Match each run, which may have started late, to the latest time at which the job was due and that has no
            // run yet. Times before the job's first run are not considered.
            let first = served.first().copied().unwrap_or(due).min(due);
            let is_extra = if job.on_all_of.is_some() {
                served.insert(due);
                is_repeat
            } else {
                is_repeat || !due_times.filter(|time| *time >= first).any(|time| served.insert(time))
            };
            if !interval.contains(&due) {
                continue;
            }
            if is_extra {
                self.duplicated.push(label(due));
            }
            if !run.ended {
                self.killed.push(label(due));
            } else if !record.is_some_and(|record| record.success) {
                self.unrecorded.push(label(due));
            }
        }
        let due = interval.clone().filter(|time| job.schedule.is_due(*time));
        self.due += due.clone().count();
        for time in due {
            let attempts = executions.values().filter(|execution| execution.due == time).count();
            let is_missed =
                !served.contains(&time) || job.on_all_of.is_some_and(|nodes| (1..nodes).contains(&attempts));
            self.missed.extend(is_missed.then(|| label(time)));
        }
        let latest = executions.values().max_by_key(|execution| execution.group);
        let stuck = latest.filter(|latest| job.forbid && !latest.finished && latest.due < interval.end);
        self.blocked.extend(stuck.map(|execution| label(execution.due)));
    }

    /// Describes the runs that were duplicated, killed or unrecorded, and the jobs that are blocked.
    pub fn damage(&self) -> Option<String> {
        let Self { duplicated, killed, unrecorded, blocked, .. } = self;
        let any = [duplicated, killed, unrecorded, blocked].iter().any(|list| !list.is_empty());
        any.then(|| {
            format!("duplicated {duplicated:?}, killed {killed:?}, unrecorded {unrecorded:?}, blocked {blocked:?}")
        })
    }
}

fn run_label(job: &str, time: u64) -> String {
    format!("{job} at {:02}:{:02}:{:02}", time / 3600 % 24, time / 60 % 60, time % 60)
}

fn longest_gap(runs: &[Run], interval: &Range<u64>) -> Duration {
    let starts = runs.iter().map(|run| run.started).filter(|started| interval.contains(&started.as_secs()));
    let mut times: Vec<Duration> = starts.chain([interval.start, interval.end].map(Duration::from_secs)).collect();
    times.sort();
    times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} due, {} missed, {} duplicated, {} killed, {} unrecorded, {} jobs blocked, longest gap {:.2} s",
            self.due,
            self.missed.len(),
            self.duplicated.len(),
            self.killed.len(),
            self.unrecorded.len(),
            self.blocked.len(),
            self.longest_gap.as_secs_f64(),
        )
    }
}
