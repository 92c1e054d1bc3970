//! Starts a dkron cluster whose jobs are backed up, and checks what happens to those jobs.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::Value;
use test_support::http;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::{TimedOut, wait_until};

use crate::cluster::Cluster;
use crate::ledger::Ledger;
use crate::report::RowExt as _;
use crate::scenarios::{SETUP_ATTEMPTS, STARTUP_TIMEOUT, seconds};
use crate::servers::{Servers, is_leader};

use super::definitions::{CHILD_JOB, CRON_JOB, DISABLED_JOB, ONE_OFF_JOB, generate_job, job_name};

/// Describes what [`BackedUpCluster::check_jobs_return`] checks.
pub const EXPECTED: &str =
    "all jobs unchanged except for their counters <= 30 s after there is a leader; no run duplicated";

/// Turns a manifest of three servers into one of a single server.
pub fn single_server(manifest: &str) -> String {
    manifest.replace("replicas: 3", "replicas: 1").replace("--bootstrap-expect=3", "--bootstrap-expect=1")
}

/// Applies a manifest with one or three servers, and waits until they are healthy.
pub fn start_servers<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    let servers = Servers::apply(cluster, "jobs", manifest)?;
    servers.wait_until_healthy(if manifest.contains("replicas: 3") { 3 } else { 1 }, STARTUP_TIMEOUT)?;
    Ok(servers)
}

/// A dkron cluster whose jobs have all been backed up.
pub struct BackedUpCluster<'c> {
    pub servers: Servers<'c>,
    /// The job definitions that the cluster must have after a disruption.
    pub jobs: Vec<Value>,
}

impl<'c> BackedUpCluster<'c> {
    /// Starts the servers, and creates `job_count` generated jobs. Waits until all jobs are in the backup, and
    /// `ONE_OFF_JOB`, which is scheduled to run only once, has run.
    pub fn start(cluster: &'c Cluster, manifest: &str, job_count: usize) -> Result<Self> {
        Self::start_with(cluster, manifest, (0..job_count).map(generate_job))
    }

    /// Like [`Self::start`], with these jobs. They must include the generated `ONE_OFF_JOB`.
    pub fn start_with(cluster: &'c Cluster, manifest: &str, jobs: impl IntoIterator<Item = Value>) -> Result<Self> {
        let mut fixture = Self { servers: start_servers(cluster, manifest)?, jobs: Vec::new() };
        fixture.write_jobs(jobs)?;
        // dkron skips a run that is due during an election, and the one-off job then needs a new time.
        for _ in 1..SETUP_ATTEMPTS {
            match fixture.wait_for_one_off_run() {
                Err(error) if error.is::<TimedOut>() => {}
                result => return result.map(|()| fixture),
            }
            println!("    {}: the one-off job did not run; scheduling it again", fixture.servers.namespace);
            fixture.write_jobs([generate_job(ONE_OFF_JOB)])?;
        }
        fixture.wait_for_one_off_run()?;
        Ok(fixture)
    }

    fn wait_for_one_off_run(&self) -> Result<()> {
        wait_until("the one-off job to run", seconds(30), || Ok(self.run_times(&job_name(ONE_OFF_JOB)).pop().map(drop)))
    }

    /// Creates or replaces jobs, and waits until the backup has the same names, owners and schedules as the cluster.
    pub fn write_jobs(&mut self, jobs: impl IntoIterator<Item = Value>) -> Result<()> {
        let leader = wait_for_leader(&self.servers)?;
        jobs.into_iter().try_for_each(|job| jobs::send(leader, &job))?;
        self.jobs = job_definitions(&self.servers)?;
        let is_same = |(saved, live): (&Value, &Value)| {
            ["name", "owner", "schedule"].iter().all(|field| saved[field] == live[field])
        };
        wait_until("a backup of all jobs", seconds(240), || {
            thread::sleep(seconds(2));
            let backup = self.backup("latest").unwrap_or_default();
            Ok((backup.len() == self.jobs.len() && backup.iter().zip(&self.jobs).all(is_same)).then_some(()))
        })
    }

    /// Returns the jobs in one version of the backup. Fails if that version does not exist.
    pub fn backup(&self, version: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.servers.run_shell(&format!("dkron-ha jobs export --copy={version}"))?.stdout)?)
    }

    /// Deletes all pods, and waits until their replacements have elected a leader.
    pub fn delete_all_pods(&self) -> Result<()> {
        self.servers.delete_and_wait(&["--all"])?;
        wait_for_leader(&self.servers).map(drop)
    }

    /// Waits until the cluster has exactly the expected jobs, and returns how long that took.
    pub fn wait_for_jobs(&self) -> Result<Duration> {
        let started_at = Instant::now();
        let mut actual = Vec::new();
        let result = wait_until("the cluster to have the original jobs", seconds(150), || {
            thread::sleep(seconds(1));
            actual = job_definitions(&self.servers).unwrap_or_default();
            Ok((actual == self.jobs).then(|| started_at.elapsed()))
        });
        result.with_context(|| self.describe_difference(&actual))
    }

    /// Describes how `actual` differs from the expected jobs.
    pub fn describe_difference(&self, actual: &[Value]) -> String {
        let counts = format!("the cluster has {} of {} jobs", actual.len(), self.jobs.len());
        match actual.iter().find(|job| !self.jobs.contains(job)) {
            Some(job) => format!("{counts}, and this one is unexpected: {job}"),
            None => counts,
        }
    }

    /// Waits until the cluster has the original jobs and runs them again. Adds checks to `row` that the jobs were back
    /// within 30 s, that none ran twice, and that the disabled job never ran.
    pub fn check_jobs_return(&self, row: Row) -> Result<Row> {
        self.check_runs(self.check_restore_time(row, self.wait_for_jobs()?))
    }

    /// Adds to `row` how long it took to get the jobs back, and checks that it is at most 30 s.
    pub fn check_restore_time(&self, row: Row, elapsed: Duration) -> Row {
        let row = row.measure_time(&format!("{} unchanged jobs after", self.jobs.len()), elapsed);
        row.at_most(elapsed, seconds(30), "getting the jobs back")
    }

    /// Waits until the jobs run again. Adds checks to `row` that none ran twice, and that the disabled job never ran.
    pub fn check_runs(&self, row: Row) -> Result<Row> {
        let run_times = |number| self.run_times(&job_name(number));
        let earlier_child_runs = run_times(CHILD_JOB).len();
        wait_until("two more runs of the child job", seconds(90), || {
            Ok(run_times(CHILD_JOB).get(earlier_child_runs + 1).copied())
        })?;
        // Read the child job's runs before those of its parent, the cron job. Otherwise a child run that happens
        // between the two reads would have no parent run, and would count as a duplicate.
        let child_runs = run_times(CHILD_JOB);
        let cron_runs = run_times(CRON_JOB);
        let extra_cron_runs = cron_runs.len() - cron_runs.iter().collect::<BTreeSet<_>>().len();
        let extra_child_runs = child_runs.len().saturating_sub(cron_runs.len());
        let extra_one_off_runs = run_times(ONE_OFF_JOB).len() - 1;
        let duplicated = extra_cron_runs + extra_child_runs + extra_one_off_runs;
        Ok(row
            .measure("runs duplicated", duplicated)
            .check(duplicated == 0, "a job ran twice")
            .check(run_times(DISABLED_JOB).is_empty(), "a disabled job ran"))
    }

    /// Returns the Unix times at which the job with this name ran.
    pub fn run_times(&self, name: &str) -> Vec<u64> {
        let runs = Ledger::for_namespace(&self.servers.namespace).runs().unwrap_or_default();
        runs.iter().filter(|run| run.source == name).map(|run| run.second).collect()
    }

    /// Returns kubectl's table of the Events with this reason, which is empty if there are none.
    pub fn events(&self, reason: &str) -> Result<String> {
        Ok(self.servers.run_kubectl(&["get", "events", &format!("--field-selector=reason={reason}")])?.stdout)
    }

    pub fn wait_for_event(&self, reason: &str, message: &str) -> Result<()> {
        self.wait_for_any_event(reason, &[message])
    }

    /// Waits for the Event that reports the restore of all jobs. Its message differs if an election interrupted the
    /// last step, in which the jobs are enabled.
    pub fn wait_for_restore_event(&self) -> Result<()> {
        let uninterrupted = format!("restored {} jobs", self.jobs.len());
        self.wait_for_any_event("JobsRestored", &[&uninterrupted, "of an interrupted restore"])
    }

    fn wait_for_any_event(&self, reason: &str, messages: &[&str]) -> Result<()> {
        wait_until(&format!("a {reason} Event that contains one of {messages:?}"), seconds(300), || {
            thread::sleep(seconds(1));
            let events = self.events(reason)?;
            Ok(messages.iter().any(|message| events.contains(message)).then_some(()))
        })
    }
}

/// Waits until any server reports that it is the leader, and returns its address.
pub fn wait_for_leader(servers: &Servers<'_>) -> Result<Ipv4Addr> {
    wait_until("a leader", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.iter().filter_map(|server| server.address).find(|address| is_leader(*address)))
    })
}

/// Fetches all jobs from the leader, and clears the fields that change when a job runs.
pub fn job_definitions(servers: &Servers<'_>) -> Result<Vec<Value>> {
    job_definitions_at(wait_for_leader(servers)?)
}

/// Like [`job_definitions`], from the server at this address.
pub fn job_definitions_at(address: Ipv4Addr) -> Result<Vec<Value>> {
    let response = http::get((address, DKRON_HTTP), "/v1/jobs", seconds(20))?;
    let mut jobs: Vec<Value> = serde_json::from_value(response.json()?)?;
    for job in &mut jobs {
        for field in ["success_count", "error_count", "last_success", "last_error", "status", "next"] {
            job[field].take();
        }
    }
    Ok(jobs)
}
