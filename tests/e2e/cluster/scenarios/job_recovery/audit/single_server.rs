//! A cluster of one server in which all jobs ask for catch-up. It is cheap, and has no elections that skip runs.

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::{TimedOut, wait_until, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::network::CONTROL_PLANE_IP;
use crate::scenarios::job_recovery::{annotate_template, runs_of, sleep_until, wait_for_heartbeat};
use crate::scenarios::job_runs::AGENTS_MANIFEST;
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::{Server, Servers};

use super::job_api::JobApi;
use super::reports::Missed;

/// The pause between two calls of the CLI.
pub const POLL_INTERVAL: Duration = seconds(3);

/// Long enough for dkron-ha to find a miss and catch it up on a busy machine.
pub const AUDIT_TIMEOUT: Duration = seconds(120);

pub struct SingleServer<'c> {
    pub servers: Servers<'c>,
    pub ledger: Ledger,
}

impl<'c> SingleServer<'c> {
    /// Applies a manifest of three servers, reduced to one.
    pub fn start(cluster: &'c Cluster, manifest: &str) -> Result<Self> {
        Self::start_with_replicas(cluster, manifest, 1)
    }

    pub fn start_with_replicas(cluster: &'c Cluster, manifest: &str, replicas: usize) -> Result<Self> {
        let manifest = manifest
            .replace("replicas: 3", &format!("replicas: {replicas}"))
            .replace("expect=3", &format!("expect={replicas}"));
        let servers = Servers::apply(cluster, "audit", &annotate_template(&manifest, "dkron-ha.io/catch-up: 30m")?)?;
        servers.wait_until_healthy(replicas, STARTUP_TIMEOUT)?;
        wait_for_heartbeat(&servers)?;
        Ok(Self { servers, ledger: Ledger::start(CONTROL_PLANE_IP)? })
    }

    /// Waits for a server that has restarted. It does not count as healthy, because its Raft entry keeps its old address.
    pub fn wait_until_ready(&self) -> Result<()> {
        wait_until("the server to be ready", STARTUP_TIMEOUT, || {
            let is_ready = |server: &Server| server.is_ready && server.has_leader_label && !server.is_terminating;
            Ok(self.servers.list()?.iter().any(is_ready).then_some(()))
        })
    }

    pub fn start_agents(&self, count: usize) -> Result<()> {
        self.servers
            .kubectl
            .apply(&AGENTS_MANIFEST.replace("replicas: 2", &format!("replicas: {count}")), &[])?
            .ok()?;
        self.servers.wait_for_members(1 + count, STARTUP_TIMEOUT)
    }

    /// Starts one agent that is not injected, so that nothing records its log.
    pub fn start_plain_agent(&self) -> Result<()> {
        let labels = " labels: {app: dkron-agent";
        let manifest = AGENTS_MANIFEST.replace(labels, &format!("{labels}, dkron-ha.io/inject: 'false'"));
        ensure!(manifest != AGENTS_MANIFEST, "the agents' manifest has other labels");
        self.servers.kubectl.apply(&manifest.replace("replicas: 2", "replicas: 1"), &[])?.ok()?;
        self.servers.wait_for_members(2, STARTUP_TIMEOUT)
    }

    pub fn api(&self) -> Result<JobApi> {
        Ok(JobApi { server: wait_for_leader(&self.servers)?, timeout: seconds(30) })
    }

    /// Saves an HTTP job that runs on the server.
    pub fn save(&self, name: &str, schedule: &str) -> Result<()> {
        self.save_with(name, schedule, &json!({}))
    }

    /// Like [`Self::save`]. The given fields replace those of the job.
    pub fn save_with(&self, name: &str, schedule: &str, fields: &Value) -> Result<()> {
        let job = Job::new(name, Schedule::At(0), 0, &Tag::server()).over_http().allow_overlap();
        let mut definition = job.definition(self.ledger.address);
        definition["schedule"] = json!(schedule);
        for (field, value) in fields.as_object().into_iter().flatten() {
            definition[field] = value.clone();
        }
        pod_client::jobs::send(wait_for_leader(&self.servers)?, &definition)
    }

    /// The Unix times at which the job has started.
    pub fn starts(&self, job: &str) -> Vec<Duration> {
        runs_of(&self.ledger, job).into_iter().map(|run| run.started).collect()
    }

    /// Waits until the Unix second `due`, and then until dkron has recorded this many successful runs of the job.
    pub fn wait_for_successes(&self, job: &str, count: u64, due: u64) -> Result<()> {
        let api = self.api()?;
        sleep_until(seconds(due))?;
        wait_until(&format!("{count} successful runs of {job}"), STARTUP_TIMEOUT, || {
            Ok((api.get(job)?["success_count"].as_u64() >= Some(count)).then_some(()))
        })
    }

    /// Waits until the audit has examined the runs that were due until this Unix time.
    pub fn wait_for_audit(&self, time: Duration) -> Result<()> {
        sleep_until(time)?;
        wait_until_with("the audit to advance", AUDIT_TIMEOUT, POLL_INTERVAL, || {
            Ok(Missed::read(&self.servers)?.is_checked_until(time).then_some(()))
        })
    }

    /// Waits until the report meets a condition, and returns the last report. A timeout is no error, so that the
    /// scenario goes on and its checks show everything that is wrong.
    pub fn await_report(&self, is_met: impl Fn(&Missed) -> bool) -> Result<Missed> {
        poll_until(AUDIT_TIMEOUT, || Missed::read(&self.servers), is_met)
    }
}

/// Repeats checks until all pass, because the sidecar may need another round to report something. Returns the last row.
pub fn await_checks(check: impl FnMut() -> Result<Row>) -> Result<Row> {
    poll_until(seconds(45), check, |row| row.failures.is_empty())
}

/// Returns the first value that meets the condition, or the last one that was read before the timeout.
pub fn poll_until<T>(timeout: Duration, mut read: impl FnMut() -> Result<T>, is_met: impl Fn(&T) -> bool) -> Result<T> {
    match wait_until_with("a report", timeout, POLL_INTERVAL, || Ok(Some(read()?).filter(&is_met))) {
        Err(error) if error.is::<TimedOut>() => read(),
        result => result,
    }
}

/// Adds flags to the servers of a manifest.
pub fn with_flags(manifest: &str, flags: &[&str]) -> Result<String> {
    ensure!(manifest.contains("--server,"), "the manifest has no list of flags");
    Ok(manifest.replace(
        "--server,",
        &format!("--server, {},", flags.iter().map(|flag| format!("{flag:?}")).collect::<Vec<_>>().join(", ")),
    ))
}

/// The Unix second that is this many seconds from now.
pub fn in_seconds(count: u64) -> u64 {
    unix_time().as_secs() + count
}

/// The schedule of a job that is due daily at the time of day of this Unix second.
pub fn daily(due: u64) -> String {
    Schedule::At(due).cron()
}

/// The schedule of a job that is due only at this Unix second.
pub fn once(due: u64) -> String {
    format!("@at {}", rfc_3339(due))
}

pub fn rfc_3339(second: u64) -> String {
    (Timestamp::UNIX_EPOCH + seconds(second)).to_string()
}

/// The tags of a job that runs on one agent.
pub fn on_an_agent() -> Value {
    json!({"worker": "cron:1"})
}
