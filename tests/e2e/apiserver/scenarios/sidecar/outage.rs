//! Checks the sidecar when the API server is unreachable for a minute, and leadership moves during that time.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::path::READYZ;
use test_support::interrupt;
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::server_set::{ServerSet, expected_labels};
use crate::sidecar::desired_file;

const OUTAGE_DURATION: Duration = Duration::from_secs(60);

/// How long to wait for the leader labels or for `desired.json` to be updated.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

/// Requests to the API server hang for 30 s, and then fail at once for another 30 s. A proxy simulates this, because
/// other scenarios use the API server at the same time. The leader dies during the outage, which leaves a stale leader
/// label.
///
/// The sidecars must stay ready and keep polling dkron throughout. After the outage they must correct the leader labels
/// within 5 s, and rewrite `desired.json`, their report of the StatefulSet's state.
pub fn catches_up_after_a_failover_during_an_outage(cluster: &Cluster) -> Result<()> {
    let mut servers = ServerSet::start(cluster, "outage")?;
    servers.set_leader(Some(0));
    servers.wait_for_leader_label(Some(0), UPDATE_TIMEOUT)?;

    let outage_start = Instant::now();
    servers.proxy.stall();
    ensure_ready_until(&servers, outage_start + Duration::from_secs(5))?;
    servers.members[0].sidecar = None;
    servers.set_leader(Some(1));
    ensure_ready_until(&servers, outage_start + OUTAGE_DURATION / 2)?;
    servers.proxy.disconnect();
    ensure_ready_until(&servers, outage_start + OUTAGE_DURATION)?;
    let labels = servers.labels.current();
    ensure!(
        labels == expected_labels(Some(0)),
        "the labels changed although the API server was unreachable: {labels:?}"
    );
    let stale_desired_json = read_desired_json(&servers, 1)?;

    let outage_end = Instant::now();
    servers.proxy.restore();
    let label_delay = servers.wait_for_leader_label(Some(1), UPDATE_TIMEOUT)?.saturating_duration_since(outage_end);
    let failed_reads = servers.members[1].sidecar()?.metric(r#"dkron_ha_label_reads_total{outcome="failed"}"#)?;
    ensure!(failed_reads > 0.0, "the sidecar's metrics count no failed read");
    while read_desired_json(&servers, 1)? == stale_desired_json {
        ensure!(outage_end.elapsed() < UPDATE_TIMEOUT, "desired.json was not rewritten after the outage");
        thread::sleep(Duration::from_millis(50));
    }
    let desired_json_delay = outage_end.elapsed();

    let mut dkron_requests = servers.members[1].dkron.requests();
    dkron_requests.retain(|request| (outage_start..outage_end).contains(&request.received_at));
    let routine_paths = ["/v1/isleader", "/debug/vars", "/v1/jobs", "/v1/members", "/v1"];
    let only_polled = dkron_requests.iter().all(|request| routine_paths.contains(&request.path()));
    dkron_requests.retain(|request| request.path() == "/v1/isleader");
    let polls = dkron_requests.iter().map(|request| request.received_at);
    let request_times: Vec<Instant> = [outage_start].into_iter().chain(polls).chain([outage_end]).collect();
    let longest_gap = request_times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(OUTAGE_DURATION);
    Row::new("failover during a 60 s API server outage", "labels are correct <= 5 s after it; dkron is not disturbed")
        .measure("labels correct after", format!("{:.2} s", label_delay.as_secs_f64()))
        .measure("`desired.json` rewritten after", format!("{:.2} s", desired_json_delay.as_secs_f64()))
        .measure("failed reads", failed_reads)
        .measure("longest gap between polls of dkron", format!("{:.2} s", longest_gap.as_secs_f64()))
        .at_most(label_delay, Duration::from_secs(5), "correcting the labels")
        .check(only_polled, "the sidecar sent dkron a request other than its routine polls")
        .at_most(longest_gap, Duration::from_secs(5), "the longest gap between polls of dkron")
        .check(longest_gap < OUTAGE_DURATION / 3, "the sidecar stopped polling dkron")
        .finish()
}

/// Polls the readiness of every running sidecar until `deadline`, and fails if one is not ready. Readiness must depend
/// only on the wrapper, and not on the API server.
fn ensure_ready_until(servers: &ServerSet<'_>, deadline: Instant) -> Result<()> {
    while Instant::now() < deadline {
        for server in servers.members.iter().filter(|server| server.sidecar.is_some()) {
            let response = server.sidecar()?.get(READYZ)?;
            ensure!(response.status == 200, "{} is not ready: {}", server.name, response.body);
        }
        interrupt::check()?;
        thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

fn read_desired_json(servers: &ServerSet<'_>, ordinal: usize) -> Result<String> {
    fs::read_to_string(desired_file(servers.members[ordinal].directory.path())).context("reading desired.json")
}
