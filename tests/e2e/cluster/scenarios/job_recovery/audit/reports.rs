//! Reads what the CLI says about jobs: the JSON output of `jobs missed`, `jobs list` and `status`.

use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::names::port::SIDECAR;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use test_support::http;

use crate::scenarios::job_recovery::{parse_time, run_cli};
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

/// A round of the audit that comes this long after a due time decides it, even if the run is a retry.
pub const DECISION_DELAY: Duration = seconds(70);

/// A Unix time, which the CLI prints in the format of RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub Duration);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse_time(&String::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
    }
}

/// The output of `dkron-ha jobs missed -o json`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Missed {
    pub misses: Vec<Miss>,
    checked_until: Option<Time>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Miss {
    pub job: String,
    pub trigger: String,
    pub runs: usize,
    pub first_due: Time,
    pub last_due: Time,
    pub cause: String,
    pub outcome: Outcome,
    /// When the entry last made the alert fire.
    pub lost_at: Option<Time>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Outcome {
    pub state: String,
    #[serde(default)]
    pub reason: String,
    /// For a catch-up, when dkron dispatched it.
    pub at: Option<Time>,
}

impl Missed {
    pub fn read(servers: &Servers<'_>) -> Result<Self> {
        read(servers, &["jobs", "missed", "-o", "json"])
    }

    pub fn is_checked_until(&self, time: Duration) -> bool {
        self.checked_until >= Some(Time(time))
    }

    pub fn of(&self, job: &str) -> Vec<&Miss> {
        self.misses.iter().filter(|miss| miss.job == job).collect()
    }

    pub fn has_alerted_for(&self, job: &str) -> bool {
        self.of(job).iter().any(|miss| miss.lost_at.is_some())
    }

    /// The outcome of each of the job's entries.
    pub fn outcomes(&self, job: &str) -> Vec<&str> {
        self.of(job).into_iter().map(|miss| &*miss.outcome.state).collect()
    }
}

/// The output of `dkron-ha jobs list -o json`.
#[derive(Debug, Deserialize)]
pub struct JobList {
    jobs: Vec<ListedJob>,
}

#[derive(Debug, Deserialize)]
struct ListedJob {
    name: String,
    state: String,
    runs: Option<usize>,
}

impl JobList {
    pub fn read(servers: &Servers<'_>) -> Result<Self> {
        read(servers, &["jobs", "list", "-o", "json"])
    }

    /// Returns `None` if the job does not exist.
    pub fn state(&self, job: &str) -> Option<&str> {
        self.find(job).map(|job| &*job.state)
    }

    /// How many runs one due time makes.
    pub fn runs(&self, job: &str) -> Option<usize> {
        self.find(job)?.runs
    }

    fn find(&self, name: &str) -> Option<&ListedJob> {
        self.jobs.iter().find(|job| job.name == name)
    }
}

/// The output of `dkron-ha status -o json`.
#[derive(Debug, Deserialize)]
pub struct Status {
    clusters: Vec<ClusterStatus>,
}

#[derive(Debug, Deserialize)]
struct ClusterStatus {
    findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
pub struct Finding {
    pub code: String,
    severity: String,
    subjects: Subjects,
    pub problem: String,
}

impl Finding {
    pub fn is_only_about(&self, name: &str) -> bool {
        self.subjects.first == [name]
    }
}

#[derive(Debug, Deserialize)]
struct Subjects {
    first: Vec<String>,
}

impl Status {
    pub fn read(servers: &Servers<'_>) -> Result<Self> {
        read(servers, &["status", "-o", "json"])
    }

    /// Returns the findings about the namespace's only cluster, whatever the exit code of `status` is.
    pub fn read_findings(servers: &Servers<'_>) -> Result<Vec<Finding>> {
        let status: Self = serde_json::from_value(run_cli(servers, &["status", "-o", "json"])?.json()?)?;
        Ok(status.clusters.into_iter().next().context("`status` shows no cluster")?.findings)
    }

    /// The jobs that the warnings with this code name, sorted.
    pub fn warned_about(&self, code: &str) -> Vec<&str> {
        let findings = self.clusters.iter().flat_map(|cluster| &cluster.findings);
        let warnings = findings.filter(|finding| finding.code == code && finding.severity == "warning");
        let mut jobs: Vec<_> = warnings.flat_map(|warning| &warning.subjects.first).map(String::as_str).collect();
        jobs.sort_unstable();
        jobs
    }
}

/// When the leader last found a lost or unknown run, as Unix time, or zero if it has found none.
pub fn last_alert(servers: &Servers<'_>) -> Result<Duration> {
    let metrics = http::get((wait_for_leader(servers)?, SIDECAR), "/metrics", STARTUP_TIMEOUT)?.body;
    let value = metrics.lines().find_map(|line| line.strip_prefix("dkron_ha_label_lost_runs_timestamp_seconds "));
    Ok(seconds(value.context("the metric of lost runs is missing")?.parse()?))
}

pub fn is_alerting(servers: &Servers<'_>) -> Result<bool> {
    Ok(!last_alert(servers)?.is_zero())
}

fn read<T: DeserializeOwned>(servers: &Servers<'_>, arguments: &[&str]) -> Result<T> {
    Ok(serde_json::from_value(run_cli(servers, arguments)?.ok()?.json()?)?)
}
