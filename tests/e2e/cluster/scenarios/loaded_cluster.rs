//! Measures a graceful operation, such as a rollout or a drain, on a dkron cluster that is running jobs. Every
//! operation gets the same checks.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};
use dkron_ha::common::diagnostics::{Code, JOBS_FAILING};
use test_support::report::{Row, Times};
use test_support::wait::wait_until_with;
use test_support::workload::jobs::Job;
use test_support::workload::{Report, Workload, unix_time};

use crate::leader_watcher::{LeaderStats, LeaderWatcher};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::job_recovery::audit::reports::{Finding, Miss, Missed, Status};
use super::job_runs::time_each;
use super::{STARTUP_TIMEOUT, seconds};

/// The pause between two calls of the CLI. A shorter one would take CPU time from the servers.
const CLI_INTERVAL: Duration = seconds(1);

/// Unlike the usual limit for the leader Service, this one also applies on a busy machine.
const STUCK_SERVICE_TIME: Duration = seconds(15);

/// An operation of one or more steps, and the limits that depend on its kind.
pub struct Operation {
    name: String,
    changes_per_step: RangeInclusive<usize>,
    time_per_step: Option<Duration>,
}

impl Operation {
    /// `leader_changes` is how often leadership may move in one step.
    pub fn new(name: &str, leader_changes: RangeInclusive<usize>) -> Self {
        Self { name: name.to_owned(), changes_per_step: leader_changes, time_per_step: None }
    }

    #[must_use]
    pub fn each_step_within(self, limit: Duration) -> Self {
        Self { time_per_step: Some(limit), ..self }
    }
}

/// An injected dkron cluster that is running a workload.
pub struct LoadedCluster<'s> {
    servers: &'s Servers<'s>,
    pub workload: Workload,
    /// The Unix time by which all jobs had been created.
    created_by: Duration,
    expected_findings: Vec<ExpectedFinding>,
}

/// A finding that follows from how the scenario has defined a job.
struct ExpectedFinding {
    code: Code,
    job: String,
}

impl<'s> LoadedCluster<'s> {
    /// One of the jobs must be due every second.
    pub fn start(servers: &'s Servers<'s>, jobs: Vec<Job>) -> Result<Self> {
        // A job counts as failing if the sidecar happens to look between a failed attempt and its retry.
        let retried_jobs = jobs.iter().filter(|job| job.needs_retry);
        let expected_findings =
            retried_jobs.map(|job| ExpectedFinding { code: JOBS_FAILING, job: job.name.clone() }).collect();
        let workload = servers.start_workload(jobs)?;
        Ok(Self { servers, workload, created_by: unix_time(), expected_findings })
    }

    /// Lets `status` report this code about one job.
    pub fn allow_finding(&mut self, code: Code, job: &str) {
        self.expected_findings.push(ExpectedFinding { code, job: job.to_owned() });
    }

    /// Runs `step` for each input, and adds a row to the results table. Fails if the ledger shows a lost or damaged run,
    /// `jobs missed` reports a run, `status` has a finding, or the leader changes too often or is out of reach.
    pub fn measure<T>(
        &mut self,
        operation: &Operation,
        inputs: impl IntoIterator<Item = T>,
        step: impl Fn(T) -> Result<()>,
    ) -> Result<()> {
        let servers = self.servers;
        let expected_findings = &self.expected_findings;
        let watcher = LeaderWatcher::via_service(servers)?;
        let observations = thread::scope(|scope| {
            let (keep_polling, stop) = mpsc::channel();
            let poller = scope.spawn(move || poll_status(servers, expected_findings, &stop));
            let durations = time_each(inputs, step)?;
            let ended_at = unix_time();
            let runs = self.workload.report()?;
            let mut misses = wait_for_audit(servers, ended_at)?.misses;
            // dkron does not record when a job was created. So if the leader changes before its sidecar has seen a new
            // job, a due time from before the job existed is unknown.
            misses.retain(|miss| miss.outcome.state != "unknown" || miss.last_due.0 > self.created_by);
            let leader = watcher.finish()?;
            drop(keep_polling);
            let status = poller.join().map_err(|_| anyhow!("polling `status` panicked"))?;
            anyhow::Ok(Observations { durations, runs, misses, status, leader })
        })?;
        let expected = "no run lost or damaged, and none reported; no finding; gap <= 2 s; leader Service gap <= 3 s";
        observations.check(Row::new(servers.cluster, &operation.name, expected), operation).finish()
    }
}

struct Observations {
    durations: Times,
    /// What became of the runs, according to the ledger.
    runs: Report,
    /// The entries of `dkron-ha jobs missed`.
    misses: Vec<Miss>,
    status: StatusCalls,
    leader: LeaderStats,
}

impl Observations {
    fn check(&self, row: Row, operation: &Operation) -> Row {
        let Self { durations, runs, misses, status, leader } = self;
        let steps = durations.0.len();
        let allowed_changes = operation.changes_per_step.start() * steps..=operation.changes_per_step.end() * steps;
        let changes = leader.leader_changes();
        let row = row
            .measure("took", durations)
            .jobs_undisturbed(runs)
            .check(misses.is_empty(), &format!("`jobs missed` reported {misses:?}"))
            .measure("calls of `status`", status.count)
            .check(status.problems.is_empty(), &format!("`status` reported {:?}", status.problems))
            .measure("leader changes", changes)
            .check(allowed_changes.contains(&changes), &format!("{changes} leader changes, not {allowed_changes:?}"))
            .check_leader_gap(leader)
            .check(
                leader.longest_gap < STUCK_SERVICE_TIME,
                &format!(
                    "the leader Service failed for {:.0?} from {:.0}",
                    leader.longest_gap, leader.longest_gap_start
                ),
            );
        match operation.time_per_step {
            Some(limit) => row.at_most(durations.longest(), limit, "the longest step"),
            None => row,
        }
    }
}

#[derive(Default)]
struct StatusCalls {
    count: usize,
    /// The findings, and the errors of calls that printed no status.
    problems: BTreeSet<String>,
}

/// Calls `dkron-ha status` until the sender of `stop` is dropped.
fn poll_status(servers: &Servers<'_>, expected: &[ExpectedFinding], stop: &Receiver<()>) -> StatusCalls {
    let is_expected = |finding: &Finding| {
        expected
            .iter()
            .any(|ExpectedFinding { code, job }| finding.code == code.to_string() && finding.is_only_about(job))
    };
    let mut calls = StatusCalls::default();
    loop {
        calls.count += 1;
        match Status::read_findings(servers) {
            Ok(findings) => {
                let unexpected = findings.iter().filter(|finding| !is_expected(finding));
                calls.problems.extend(unexpected.map(|finding| format!("{}: {}", finding.code, finding.problem)));
            }
            Err(error) => calls.problems.extend([format!("{error:#}")]),
        }
        if stop.recv_timeout(CLI_INTERVAL) != Err(RecvTimeoutError::Timeout) {
            return calls;
        }
    }
}

/// Returns the output of `jobs missed`, once the audit has examined the runs that were due until this Unix time.
fn wait_for_audit(servers: &Servers<'_>, until: Duration) -> Result<Missed> {
    wait_until_with("the audit to reach the end of the operation", STARTUP_TIMEOUT, CLI_INTERVAL, || {
        Ok(Some(Missed::read(servers)?).filter(|missed| missed.is_checked_until(until)))
    })
}
