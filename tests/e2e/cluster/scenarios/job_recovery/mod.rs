//! Tests that jobs run again after a crash, and that the runs which an outage has cost are reported.
//!
//! The scenarios observe dkron-ha as a user would, through its CLI, Events and dkron's API. The workload's ledger shows
//! what the jobs really did.

pub mod audit;
pub mod benchmark;
pub mod crashes;
pub mod live_runs;
pub mod missed;
pub mod overlooked_runs;
pub mod repair;
pub mod unblocks;

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use k8s_openapi::jiff::Timestamp;
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use serde::Deserialize;
use serde_json::Value;
use test_support::http;
use test_support::kubernetes::command::{self, Output};
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::{Ledger, Run};
use test_support::workload::unix_time;

use crate::servers::{REQUEST_TIMEOUT, Server, Servers};

use super::jobs::wait_for_leader;
use super::nodes::node_of;
use super::{STARTUP_TIMEOUT, seconds};

/// A `forbid` job must start again within this time plus its period, counted from the end of its lost run.
const UNBLOCK_LIMIT: Duration = seconds(90);

/// The interval between polls that last for minutes, each of which runs `kubectl` or the CLI.
const SLOW_POLL_INTERVAL: Duration = seconds(1);

/// What a crash kills.
#[derive(Clone, Copy, Debug)]
pub enum Crash {
    /// Only dkron. On a server, the wrapper kills its shell jobs and starts it again.
    Process,
    /// dkron's container with all its jobs. The kubelet starts it again.
    Container,
}

impl Crash {
    /// Sends SIGKILL, and returns the Unix time at which it had been sent.
    pub fn cause(self, servers: &Servers<'_>, pod: &Server) -> Result<Duration> {
        match self {
            Self::Process => drop(servers.run_shell(&format!("kill -KILL {}", servers.find_dkron_process(pod)?))?),
            Self::Container => servers.cluster.ensure_node(node_of(pod)?)?.kill_container(&pod.uid, "dkron")?,
        }
        Ok(unix_time())
    }
}

/// Signals a process of a pod at once, without the delay of starting a shell.
pub fn send_signal(pid: &str, signal: Signal) -> Result<()> {
    signal::kill(Pid::from_raw(pid.parse()?), signal).with_context(|| format!("sending {signal} to {pid}"))
}

/// dkron's record of a run.
#[derive(Debug, Deserialize)]
pub struct Execution {
    /// Empty if the node failed before it had confirmed the run's start.
    #[serde(default)]
    node_name: String,
    started_at: String,
    finished_at: Option<String>,
    #[serde(default)]
    pub success: bool,
    #[serde(default)]
    output: String,
}

impl Execution {
    /// Until a run has ended, dkron reports `finished_at` as the year 1.
    fn is_finished(&self) -> bool {
        self.finished_at.as_ref().is_some_and(|time| !time.starts_with("0001"))
    }

    fn was_closed_by_dkron_ha(&self) -> bool {
        self.output.starts_with("dkron-ha closed this execution")
    }
}

/// Fetches a job's executions from the leader. It retries, because the leader may have just been killed.
pub fn executions(servers: &Servers<'_>, job: &str) -> Result<Vec<Execution>> {
    let path = format!("/v1/jobs/{job}/executions");
    let list = wait_until(&format!("the executions of {job}"), STARTUP_TIMEOUT, || {
        let response = http::get((wait_for_leader(servers)?, DKRON_HTTP), &path, REQUEST_TIMEOUT);
        Ok(response.and_then(|response| response.json()).ok())
    })?;
    Ok(serde_json::from_value::<Option<_>>(list)?.unwrap_or_default())
}

/// Waits until dkron has stored an unfinished execution of the job, and returns the name of the node that runs it.
pub fn wait_for_unfinished_execution(servers: &Servers<'_>, job: &str) -> Result<String> {
    wait_until(&format!("an unfinished execution of {job}"), STARTUP_TIMEOUT, || {
        let unfinished = executions(servers, job)?.into_iter().find(|execution| !execution.is_finished());
        Ok(unfinished.map(|execution| execution.node_name))
    })
}

/// A `forbid` job that is due every `period` seconds on one server, which must have the dkron tag `pod`.
fn pinned_job(name: &str, server: &Server, period: u64, duration: u64) -> Job {
    Job::new(name, Schedule::Every { period, offset: 0 }, duration, &Tag::new("pod", &server.name))
}

pub fn runs_of(ledger: &Ledger, job: &str) -> Vec<Run> {
    ledger.runs().into_iter().filter(|run| run.job == job).collect()
}

pub struct Event {
    message: String,
    /// When the Event last occurred, as Unix time.
    time: Duration,
    /// How often the Event occurred.
    count: u64,
}

impl Event {
    fn names_job(&self, job: &str) -> bool {
        self.message.split(|c: char| !c.is_alphanumeric() && c != '-').any(|word| word == job)
    }
}

fn events(servers: &Servers<'_>, reason: &str) -> Result<Vec<Event>> {
    let parse = |event: &Value| {
        let times =
            [&event["series"]["lastObservedTime"], &event["eventTime"], &event["metadata"]["creationTimestamp"]];
        Ok(Event {
            message: event["message"].as_str().unwrap_or_default().to_owned(),
            time: parse_time(times.into_iter().find_map(Value::as_str).context("an Event has no time")?)?,
            count: event["series"]["count"].as_u64().or(event["count"].as_u64()).unwrap_or(1),
        })
    };
    let all = servers.kubectl.list_json("events", &servers.namespace)?;
    all.iter().filter(|event| event["reason"] == reason).map(parse).collect()
}

pub fn wait_for_event(servers: &Servers<'_>, reason: &str, job: &str) -> Result<Event> {
    wait_until(&format!("a {reason} Event that names {job}"), seconds(120), || {
        Ok(events(servers, reason)?.into_iter().find(|event| event.names_job(job)))
    })
}

/// Runs `dkron-ha` for the servers' namespace, and returns its output whatever its exit code.
pub fn run_cli(servers: &Servers<'_>, arguments: &[&str]) -> Result<Output> {
    let mut cli = servers.kubectl.with_environment(&servers.cluster.assets.dkron_ha);
    cli.args(arguments).args(["-n", &servers.namespace]);
    command::run(&mut cli, "", format!("dkron-ha {}", arguments.join(" ")))
}

/// Fails unless `dkron-ha` exits with 1 and prints this error code. The command must never succeed, but it is repeated
/// after another error, such as a timeout on a busy machine.
fn expect_cli_error(servers: &Servers<'_>, arguments: &[&str], code: &str) -> Result<()> {
    let mut last_output = String::new();
    let result = wait_until(&format!("the exit code 1 and {code}"), seconds(30), || {
        let output = run_cli(servers, arguments)?;
        last_output = output.to_string();
        ensure!(!output.status.success(), "expected {code}, but the command succeeded");
        let has_code = output.stdout.contains(code) || output.stderr.contains(code);
        Ok((output.status.code() == Some(1) && has_code).then_some(()))
    });
    result.context(last_output)
}

/// Waits until `dkron-ha status` lists the job as blocked, and returns that command's output.
pub fn wait_for_blocked_status(servers: &Servers<'_>, job: &str) -> Result<Output> {
    let mut last_output = String::new();
    let result = wait_until(&format!("`dkron-ha status` to list {job} as blocked"), seconds(60), || {
        let output = run_cli(servers, &["status", "-o", "json"])?;
        last_output = output.to_string();
        let status = output.json().unwrap_or_default();
        let mut blocked = status["clusters"][0]["jobs"]["blocked"].as_array().into_iter().flatten();
        Ok(blocked.any(|entry| entry["job"] == job).then_some(output))
    });
    result.context(last_output)
}

/// An interval without a scheduler, as `dkron-ha jobs missed` reports it.
#[derive(Debug, Deserialize)]
struct Gap {
    start: String,
    end: String,
    missed: Vec<MissedJob>,
    unknown: Vec<UnknownJob>,
    omitted: usize,
}

#[derive(Debug, Deserialize)]
struct MissedJob {
    job: String,
    runs: usize,
}

#[derive(Debug, Deserialize)]
struct UnknownJob {
    job: String,
}

fn gaps(servers: &Servers<'_>) -> Result<Vec<Gap>> {
    let mut report = run_cli(servers, &["jobs", "missed", "-o", "json"])?.ok()?.json()?;
    Ok(serde_json::from_value(report["gaps"].take())?)
}

/// Waits until a gap is reported that ended after this Unix time, and returns all reported gaps.
fn wait_for_gap(servers: &Servers<'_>, ended_after: Duration, timeout: Duration) -> Result<Vec<Gap>> {
    let mut last_result = String::new();
    let result = wait_until("`dkron-ha jobs missed` to report the gap", timeout, || {
        thread::sleep(SLOW_POLL_INTERVAL);
        let result = gaps(servers);
        last_result = format!("the last result was {result:?}");
        let is_recent = |gap: &Gap| parse_time(&gap.end).is_ok_and(|end| end >= ended_after);
        Ok(result.ok().filter(|gaps| gaps.iter().any(is_recent)))
    });
    result.context(last_result)
}

/// Waits until the leader's sidecar has recorded that the scheduler runs. No gap can be reported before that.
pub fn wait_for_heartbeat(servers: &Servers<'_>) -> Result<()> {
    wait_until("the scheduler's heartbeat", STARTUP_TIMEOUT, || {
        let lease = servers.kubectl.find("lease", &servers.namespace, "dkron-ha-scheduler")?.unwrap_or_default();
        Ok(lease["metadata"]["annotations"].to_string().contains("scheduler.dkron-ha.io/").then_some(()))
    })
}

/// Waits until the job backup holds this many jobs.
pub fn wait_for_backup(servers: &Servers<'_>, job_count: usize) -> Result<()> {
    wait_until("a backup of all jobs", seconds(100), || {
        thread::sleep(SLOW_POLL_INTERVAL);
        let backup = run_cli(servers, &["jobs", "export", "--copy"])?.json().unwrap_or_default();
        Ok((backup.as_array().map(Vec::len) == Some(job_count)).then_some(()))
    })
}

/// Scales to zero, and kills the servers that have not stopped after 10 s, so that the outage begins on time.
pub fn stop_all_servers(servers: &Servers<'_>) -> Result<()> {
    scale(servers, 0)?;
    let wait_until_gone =
        |timeout| wait_until("all servers to be gone", timeout, || Ok(servers.list()?.is_empty().then_some(())));
    wait_until_gone(seconds(10)).or_else(|_| {
        servers
            .list()?
            .iter()
            .try_for_each(|server| servers.delete(server, &["--grace-period=1", "--ignore-not-found"]))?;
        wait_until_gone(STARTUP_TIMEOUT)
    })
}

pub fn scale(servers: &Servers<'_>, replicas: usize) -> Result<()> {
    servers.run_kubectl(&["scale", "statefulset/dkron", &format!("--replicas={replicas}")]).map(drop)
}

/// Adds an annotation, given as `KEY: VALUE`, to a pod template that has none.
pub fn annotate_template(manifest: &str, annotation: &str) -> Result<String> {
    let metadata = "  template:\n    metadata:\n";
    ensure!(manifest.contains(metadata), "the manifest has no pod template");
    Ok(manifest.replace(metadata, &format!("{metadata}      annotations: {{{annotation}}}\n")))
}

/// Converts an RFC 3339 time to Unix time.
fn parse_time(text: &str) -> Result<Duration> {
    let time: Timestamp = text.parse().with_context(|| format!("invalid time {text:?}"))?;
    Ok(time.as_duration().unsigned_abs())
}

/// Sleeps until this Unix time, unless the suite is interrupted.
pub fn sleep_until(time: Duration) -> Result<()> {
    wait_until("the clock to advance", Duration::MAX, || Ok((unix_time() >= time).then_some(())))
}
