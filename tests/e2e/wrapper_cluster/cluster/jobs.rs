//! Creates jobs in the cluster, and reads their executions.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use serde_json::json;

use crate::pod_client::jobs::{self, EACH_SECOND, Executions};
use crate::workload::Workload;
use crate::workload::jobs::Job;

use super::spec::NAME;
use super::{Cluster, Ordinal, pod_name};

impl Cluster {
    /// Creates these jobs in dkron, and returns the `Workload` that tracks what happens to their runs.
    pub fn workload(&self, jobs: Vec<Job>) -> Result<Workload> {
        Workload::start(super::HOST_ADDRESS, jobs, self.hosts.addresses())
    }

    /// Creates a job that runs every second on any one server.
    pub fn create_job_every_second(&self, name: &str) -> Result<()> {
        jobs::create(self.leader_address()?, name, EACH_SECOND, "true", &json!({"any": format!("{NAME}:1")}))
    }

    /// Creates a job that runs once on this server, two seconds from now.
    pub fn run_on_server(&self, ordinal: Ordinal, name: &str, command: &str) -> Result<()> {
        self.run_in_pod(&pod_name(ordinal), name, command)
    }

    /// Creates a job that runs once in this pod, two seconds from now.
    pub(super) fn run_in_pod(&self, pod: &str, name: &str, command: &str) -> Result<()> {
        jobs::create(
            self.leader_address()?,
            name,
            &jobs::in_two_seconds()?,
            command,
            &json!({"pod": format!("{pod}:1")}),
        )
    }

    /// Adds the job's recorded executions to `known`. dkron keeps only the newest 100.
    pub fn executions(&self, name: &str, known: &mut Executions) -> Result<()> {
        jobs::executions(self.leader_address()?, name, known)
    }

    /// Whether dkron has recorded exactly one execution of the job, and that execution succeeded.
    pub fn is_recorded_as_success(&self, name: &str) -> Result<bool> {
        let mut executions = Executions::new();
        self.executions(name, &mut executions)?;
        self.note(&format!("{executions:?}"));
        Ok(jobs::succeeded_exactly_once(&executions))
    }

    fn leader_address(&self) -> Result<Ipv4Addr> {
        let (_, address) = self.observer.leader().context("no leader")?;
        Ok(address)
    }
}
