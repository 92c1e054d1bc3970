//! Creates jobs in the cluster, and reads their executions.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use test_support::http;
use test_support::pod_client::jobs::{self, Executions};
use test_support::wait::wait_until_with;
use test_support::workload::Workload;
use test_support::workload::jobs::Job;

use super::{Cluster, HTTP_PORT, Ordinal, pod_name};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl Cluster {
    /// Creates these jobs in dkron, and returns the `Workload` that tracks what happens to their runs.
    pub fn workload(&self, jobs: Vec<Job>) -> Result<Workload> {
        Workload::start(super::HOST_ADDRESS, jobs, self.hosts.addresses())
    }

    /// Stores `count` executions with `bytes` of output each.
    pub fn create_history(&self, count: usize, bytes: usize) -> Result<()> {
        jobs::create_history(self.leader_address()?, count, bytes)
    }

    /// Creates or replaces a job that never runs. This adds one entry to the Raft log.
    pub fn create_idle_job(&self, name: &str) -> Result<()> {
        let job = json!({"name": name, "schedule": "@manually", "disabled": true, "executor": "shell"});
        let poll = || Ok(self.leader_address().ok());
        let leader = wait_until_with("a leader", Duration::from_secs(60), Duration::from_millis(100), poll)?;
        jobs::send(leader, &job)
    }

    /// Creates a job that appends to `job_file(0)` every second, on every server.
    pub fn create_tick_job(&self) -> Result<()> {
        let command = format!("echo >> '{}'", self.job_file(0).display());
        jobs::create(self.leader_address()?, "tick", "* * * * * *", &command, &json!({}))
    }

    pub fn delete_job(&self, name: &str) -> Result<()> {
        let leader = (self.leader_address()?, HTTP_PORT);
        let response = http::request(leader, "DELETE", &format!("/v1/jobs/{name}"), None, REQUEST_TIMEOUT);
        response.and_then(|response| response.json()).map(drop).with_context(|| format!("deleting the job {name}"))
    }

    /// The names of the jobs in this server's own store.
    pub fn job_names(&self, ordinal: Ordinal) -> Result<BTreeSet<String>> {
        let list = http::get((self.address(ordinal)?, HTTP_PORT), "/v1/jobs", REQUEST_TIMEOUT)?.json()?;
        let jobs = list.as_array().context("the response is not a list of jobs")?;
        Ok(jobs.iter().filter_map(|job| job["name"].as_str()).map(str::to_owned).collect())
    }

    /// Waits until this server's own store has exactly these jobs.
    pub fn wait_for_jobs(&self, ordinal: Ordinal, expected: &BTreeSet<String>, timeout: Duration) -> Result<()> {
        let mut names = BTreeSet::new();
        let poll = || {
            names = self.job_names(ordinal).unwrap_or_default();
            Ok((names == *expected).then_some(()))
        };
        let result =
            wait_until_with(&format!("the jobs on server {ordinal}"), timeout, Duration::from_millis(200), poll);
        result.map(drop).with_context(|| format!("missing {:?}, unexpected {:?}", expected - &names, &names - expected))
    }

    /// Creates a job that runs once on this server, two seconds from now.
    pub fn run_on_server(&self, ordinal: Ordinal, name: &str, command: &str) -> Result<()> {
        self.run_in_pod(&pod_name(ordinal), name, command)
    }

    /// Creates a job that runs once in this pod, two seconds from now.
    pub fn run_in_pod(&self, pod: &str, name: &str, command: &str) -> Result<()> {
        jobs::create(
            self.leader_address()?,
            name,
            &jobs::in_two_seconds()?,
            command,
            &json!({"pod": format!("{pod}:1")}),
        )
    }

    /// Whether dkron has recorded exactly one execution of the job, and that execution succeeded.
    pub fn is_recorded_as_success(&self, name: &str) -> Result<bool> {
        let mut executions = Executions::new();
        jobs::executions(self.leader_address()?, name, &mut executions)?;
        self.note(&format!("{executions:?}"));
        Ok(jobs::succeeded_exactly_once(&executions))
    }

    pub fn has_execution(&self, name: &str) -> Result<bool> {
        let mut executions = Executions::new();
        jobs::executions(self.leader_address()?, name, &mut executions)?;
        Ok(!executions.is_empty())
    }

    fn leader_address(&self) -> Result<IpAddr> {
        Ok(self.observer.leader().context("no leader")?.address)
    }
}
