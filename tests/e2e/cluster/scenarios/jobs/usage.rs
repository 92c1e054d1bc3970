//! Measures the CPU time and memory of the sidecars.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use test_support::memory::{self, Watched};

use crate::servers::Servers;

const SIDECAR_COMMAND: &str = "ha-sidecar\0label";

/// The resources that a process has used since it started.
pub struct ResourceUsage {
    pub cpu_time: Duration,
    pub peak_rss_kib: u32,
}

pub fn leader_sidecar_usage(servers: &Servers<'_>) -> Result<ResourceUsage> {
    let pid = servers.find_process(&servers.leader()?.name, SIDECAR_COMMAND)?;
    let statistics = fs::read_to_string(format!("/proc/{pid}/schedstat"))?;
    let nanoseconds = statistics.split_whitespace().next().context("schedstat is empty")?.parse()?;
    Ok(ResourceUsage { cpu_time: Duration::from_nanos(nanoseconds), peak_rss_kib: memory::peak_resident_kib(pid)? })
}

/// Watches the private memory of the sidecars that exist now, while `action` runs.
pub fn watch_sidecars<T>(servers: &Servers<'_>, action: impl FnOnce() -> Result<T>) -> Result<Watched<T>> {
    let pids = servers.list()?.into_iter().map(|server| servers.find_process(&server.name, SIDECAR_COMMAND));
    memory::watch_private(&pids.collect::<Result<Vec<_>>>()?, action)
}
