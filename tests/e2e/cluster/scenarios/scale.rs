//! Scales the StatefulSet to zero and back, and deletes and recreates it.

use std::time::{Duration, Instant};

use anyhow::Result;
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::json;
use test_support::http;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::{REQUEST_TIMEOUT, Servers};

use super::{IDLE_SCHEDULE, PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// The name of a job that must survive while no server is running.
const IDLE_JOB: &str = "kept";

/// Creates a job, and scales the servers to zero and back. The job must still exist afterwards, and the
/// agents must rejoin.
pub fn to_zero_and_back(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "zero", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    create_idle_job(&servers)?;
    servers.run_kubectl(&["scale", "statefulset/dkron", "--replicas=0"])?;
    let scaled_down_at = Instant::now();
    wait_until_gone(&servers)?;
    let shutdown_time = scaled_down_at.elapsed();
    let startup_time = scale_to(&servers, 3)?;
    let has_job = has_idle_job(&servers)?;
    let expected = "a leader and 3 voters <= 20 s, with all jobs; the agents rejoin <= 90 s";
    let row = Row::new(cluster, "`kubectl scale` to 0 and back", expected)
        .measure_time("all stopped after", shutdown_time)
        .measure_time("healthy again after", startup_time)
        .check(has_job, "the job was lost")
        .at_most(startup_time, seconds(20), "scaling up");
    let healthy_at = Instant::now();
    servers.wait_for_members(5, seconds(180))?;
    let rejoin_time = healthy_at.elapsed();
    row.measure_time("agents rejoined after another", rejoin_time)
        .at_most(rejoin_time, seconds(90), "the agents' rejoin")
        .finish()
}

/// Creates a job, deletes the StatefulSet, and applies it again. The job must still exist afterwards, because the
/// volumes outlive the StatefulSet.
pub fn deleted_and_applied_again(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "again", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    create_idle_job(&servers)?;
    servers.run_kubectl(&["delete", "statefulset/dkron", "--wait=false"])?;
    wait_until_gone(&servers)?;
    let started_at = Instant::now();
    servers.kubectl.apply(PLAIN_MANIFEST, &[])?.ok()?;
    servers.wait_until_healthy(3, seconds(90))?;
    let startup_time = started_at.elapsed();
    let expected = "a leader and 3 voters <= 20 s, with all jobs";
    Row::new(cluster, "the StatefulSet is deleted and applied again with the same volumes", expected)
        .measure_time("healthy after", startup_time)
        .check(has_idle_job(&servers)?, "the job was lost")
        .at_most(startup_time, seconds(20), "the start")
        .finish()
}

/// Scales the StatefulSet, and returns how long it took until the cluster was healthy at its new size.
pub fn scale_to(servers: &Servers<'_>, replicas: usize) -> Result<Duration> {
    let started_at = Instant::now();
    servers.run_kubectl(&["scale", "statefulset/dkron", &format!("--replicas={replicas}")])?;
    servers.wait_until_healthy(replicas, seconds(90))?;
    Ok(started_at.elapsed())
}

fn wait_until_gone(servers: &Servers<'_>) -> Result<()> {
    wait_until("all servers to be gone", seconds(120), || Ok(servers.list()?.is_empty().then_some(())))
}

fn create_idle_job(servers: &Servers<'_>) -> Result<()> {
    jobs::create(servers.leader_service()?, IDLE_JOB, IDLE_SCHEDULE, "true", &json!({}))
}

fn has_idle_job(servers: &Servers<'_>) -> Result<bool> {
    let leader = servers.leader_service()?;
    let path = format!("/v1/jobs/{IDLE_JOB}");
    wait_until("the leader to report whether it has the job", seconds(30), || {
        match http::get((leader, DKRON_HTTP), &path, REQUEST_TIMEOUT).map(|response| response.status) {
            Ok(200) => Ok(Some(true)),
            Ok(404) => Ok(Some(false)),
            _ => Ok(None),
        }
    })
}
