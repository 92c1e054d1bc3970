//! Measures the CPU time and memory of the leader's sidecar.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::servers::Servers;

/// The resources that a process has used since it started.
pub struct ResourceUsage {
    pub cpu_time: Duration,
    pub peak_rss_kib: u64,
}

pub fn leader_sidecar_usage(servers: &Servers<'_>) -> Result<ResourceUsage> {
    let pid = servers.find_process(&servers.leader()?.name, "dkron-ha\0label")?;
    let number_after = |file: &str, prefix: &str| -> Result<u64> {
        let contents = fs::read_to_string(format!("/proc/{pid}/{file}"))?;
        let number = contents.split_once(prefix).and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(number.with_context(|| format!("unexpected contents of /proc/{pid}/{file}"))?.parse()?)
    };
    Ok(ResourceUsage {
        cpu_time: Duration::from_nanos(number_after("schedstat", "")?),
        peak_rss_kib: number_after("status", "VmHWM:")?,
    })
}
