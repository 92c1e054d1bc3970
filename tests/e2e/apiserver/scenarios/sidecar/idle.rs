//! Measures the memory, CPU time and API requests of sidecars while nothing changes, which is their usual state.

use std::time::{Duration, Instant};

use anyhow::Result;
use test_support::report::Row;
use test_support::wait::pause;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::server_set::ServerSet;

/// How long to wait before measuring, so that the requests that a sidecar makes at startup are not counted.
const WARM_UP_DELAY: Duration = Duration::from_secs(10);

/// How long the idle sidecars are measured. This is deliberately not a multiple of 13 s, the interval at which a
/// sidecar reads from the API server. With a multiple, a read would coincide with the end of the measurement, and
/// chance would decide whether it is counted.
const MEASUREMENT_DURATION: Duration = Duration::from_secs(75);

/// There is one sidecar for each server.
const SIDECAR_COUNT: f64 = 3.0;

const LABEL_TIMEOUT: Duration = Duration::from_secs(60);

/// An idle sidecar sends fewer than 11 API requests a minute, not counting watches. The leader's also writes at most 5
/// heartbeats a minute. A release binary must use less than 4 MiB of private memory.
pub fn idle_sidecars_use_few_resources(cluster: &Cluster) -> Result<()> {
    let servers = ServerSet::start(cluster, "idle")?;
    servers.set_leader(Some(0));
    servers.wait_for_leader_label(Some(0), LABEL_TIMEOUT)?;
    pause(WARM_UP_DELAY)?;

    let read_usage = || -> Result<Vec<_>> { servers.members.iter().map(|server| server.sidecar()?.usage()).collect() };
    // Start the clock before the first count of the requests in the audit log. Counting takes seconds on a busy
    // machine, and those seconds must be included in the measured interval.
    let started = Instant::now();
    let usage_before = read_usage()?;
    let requests_before = servers.request_counts()?;
    pause(MEASUREMENT_DURATION.saturating_sub(started.elapsed()))?;
    let minutes = started.elapsed().as_secs_f64() / 60.0;
    let usage_after = read_usage()?;
    let requests_after = servers.request_counts()?;

    let per_sidecar_minute = |total: f64| total / minutes / SIDECAR_COUNT;
    let request_rate = per_sidecar_minute(f64::from(requests_after.non_watches - requests_before.non_watches));
    let watch_rate = per_sidecar_minute(f64::from(requests_after.watches - requests_before.watches));
    let heartbeat_rate = f64::from(requests_after.heartbeats - requests_before.heartbeats) / minutes;
    let usage_pairs = usage_before.iter().zip(&usage_after);
    let cpu_seconds: f64 = usage_pairs.map(|(before, after)| after.cpu.as_secs_f64() - before.cpu.as_secs_f64()).sum();
    let cpu_millis = per_sidecar_minute(cpu_seconds * 1000.0);
    let max_private_kib = usage_after.iter().map(|usage| usage.private_kib).max().unwrap_or_default();
    Row::new("3 idle servers, per sidecar", "private memory < 4 MiB; < 11 requests a minute, not counting watches")
        .measure("highest private memory", format!("{:.1} MiB", f64::from(max_private_kib) / 1024.0))
        .measure("CPU", format!("{cpu_millis:.0} ms a minute"))
        .measure("requests", format!("{request_rate:.1} a minute"))
        .measure("new watches", format!("{watch_rate:.1} a minute"))
        .check(
            request_rate > 0.0 && request_rate < 11.0,
            &format!("{request_rate:.1} requests a minute, expected more than 0 and fewer than 11"),
        )
        .measure("the leader's heartbeats", format!("{heartbeat_rate:.1} a minute"))
        .check(heartbeat_rate > 0.0 && heartbeat_rate <= 5.0, "expected 1 to 5 heartbeats a minute")
        .check_if_release_binary(max_private_kib < 4 * 1024, "a sidecar uses 4 MiB of private memory or more")
        .finish()
}
