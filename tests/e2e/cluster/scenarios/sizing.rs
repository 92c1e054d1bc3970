//! Checks the manual's formulas for the memory and the disk that a dkron server needs for its history. It needs real dkron.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::json;
use test_support::http;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::jobs::{single_server, start_servers};
use super::seconds;

/// How many executions dkron keeps for each job.
const KEPT_EXECUTIONS: usize = 100;

/// Raft writes a snapshot after 8,192 log entries, and dkron logs three for each run: the job, the start and the end.
const RUNS_PER_SNAPSHOT: usize = 8_192_usize.div_ceil(3);

/// Raft checks whether a snapshot is due every two to four minutes.
const SNAPSHOT_TIMEOUT: Duration = seconds(360);

struct History {
    jobs: usize,
    runs_per_job: usize,
    output_bytes: usize,
}

/// The formulas of `docs/production.md`.
impl History {
    fn bytes(&self) -> u64 {
        (self.jobs * KEPT_EXECUTIONS * self.output_bytes.max(2000)) as u64
    }

    fn memory_mib(&self) -> u64 {
        100 + ((6 * self.bytes()) >> 20)
    }

    fn disk_mib(&self) -> u64 {
        ((10_000 * self.output_bytes as u64 + 6 * self.bytes()) >> 20).max(1024)
    }
}

pub fn small_outputs(cluster: &Cluster) -> Result<()> {
    measure(cluster, &History { jobs: 50, runs_per_job: 160, output_bytes: 1_000 })
}

pub fn medium_outputs(cluster: &Cluster) -> Result<()> {
    measure(cluster, &History { jobs: 20, runs_per_job: 100, output_bytes: 20_000 })
}

/// dkron keeps at most 256,000 bytes of a run's output.
pub fn large_outputs(cluster: &Cluster) -> Result<()> {
    measure(cluster, &History { jobs: 3, runs_per_job: 110, output_bytes: 250_000 })
}

/// Runs the jobs one after another on a single server. The history must really be stored, or the figures mean nothing.
fn measure(cluster: &Cluster, history: &History) -> Result<()> {
    let History { jobs, runs_per_job, output_bytes } = *history;
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let address = servers.leader_address()?;
    let pid = servers.find_dkron_process(&servers.leader()?)?;
    let empty_mib = private_memory_mib(&pid)?;
    let names: Vec<_> = (0..jobs).map(|number| format!("report-{number:03}")).collect();
    for name in &names {
        jobs::create(address, name, "@manually", &format!("printf %{output_bytes}s x"), &json!({"server": "true:1"}))?;
    }
    let mut peak_mib = empty_mib;
    let mut run_jobs = |runs| -> Result<()> {
        for name in names.iter().cycle().take(runs) {
            http::request((address, DKRON_HTTP), "POST", &format!("/v1/jobs/{name}/run"), None, seconds(60))?.json()?;
            peak_mib = peak_mib.max(private_memory_mib(&pid)?);
        }
        Ok(())
    };
    run_jobs(jobs * KEPT_EXECUTIONS)?;
    let history_full_at = unix_time();
    let further_runs = jobs * (runs_per_job - KEPT_EXECUTIONS);
    run_jobs(further_runs)?;
    if further_runs >= RUNS_PER_SNAPSHOT {
        wait_until("a snapshot of the full history", SNAPSHOT_TIMEOUT, || {
            peak_mib = peak_mib.max(private_memory_mib(&pid)?);
            Ok(has_snapshot_since(&servers, history_full_at)?.then_some(()))
        })?;
    }
    let stored = wait_until("the executions", seconds(60), || {
        let mut stored = jobs::Executions::new();
        Ok(jobs::executions(address, &names[0], &mut stored).ok().map(|()| stored))
    })?;
    ensure!(stored.len() >= KEPT_EXECUTIONS && stored.values().all(|run| run.output.len() == output_bytes));
    let name = format!("{jobs} jobs with {runs_per_job} runs of {output_bytes} bytes each");
    let disk_mib = disk_usage_mib(&servers)?;
    Row::new(cluster, &name, &format!("{} MiB of memory, {} MiB of disk", history.memory_mib(), history.disk_mib()))
        .measure("private MiB when empty", empty_mib)
        .measure("at the peak", peak_mib)
        .measure("MiB on disk", disk_mib)
        .check(peak_mib <= history.memory_mib(), "the formula gives too little memory")
        .check(disk_mib <= history.disk_mib(), "the formula gives too little disk")
        .finish()
}

/// Leaves out mapped files, such as the Raft log, because Linux reclaims those before it kills a container.
fn private_memory_mib(pid: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.split_once("RssAnon:").and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(kib.context("no RssAnon")?.parse::<u64>()? >> 10)
}

/// A snapshot is named `TERM-INDEX-UNIX_MILLISECONDS`, with the suffix `.tmp` until it is complete.
fn has_snapshot_since(servers: &Servers<'_>, since: Duration) -> Result<bool> {
    let names = run_in_raft_directory(servers, "busybox ls snapshots")?;
    let mut start_times = names.lines().filter_map(|name| name.rsplit('-').next()?.parse().ok());
    Ok(start_times.any(|millis| Duration::from_millis(millis) > since))
}

fn disk_usage_mib(servers: &Servers<'_>) -> Result<u64> {
    let usage = run_in_raft_directory(servers, "busybox du -sm .")?;
    Ok(usage.split_whitespace().next().context("du has printed nothing")?.parse()?)
}

fn run_in_raft_directory(servers: &Servers<'_>, command: &str) -> Result<String> {
    let script = format!("cd /data/raft && {command}");
    Ok(servers.run_kubectl(&["exec", "dkron-0", "-c=dkron", "--", "sh", "-c", &script])?.stdout)
}
