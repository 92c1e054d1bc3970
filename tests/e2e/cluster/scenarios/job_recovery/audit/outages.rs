//! Tests the jobs that are due while the only server has no power.

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::Cluster;
use crate::ledger::{MANIFEST_WITH_VOLUMES, manifest_without_volumes};
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{Crash, scale, sleep_until, wait_for_backup, wait_for_unfinished_execution};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::single_server::{SingleServer, daily, in_seconds, on_an_agent, once};

/// A run that is due this long after the last heartbeat cannot have had a scheduler.
const HEARTBEAT_EXPIRY: u64 = 25;

/// The audit has not seen the latest jobs, but none can have been created without a leader.
pub fn created_before_a_power_loss(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let due = in_seconds(HEARTBEAT_EXPIRY + 20);
    server.save("new-daily", &daily(due))?;
    server.save("new-once", &once(due))?;
    server.save_with("new-ephemeral", &once(due), &json!({"ephemeral": true}))?;
    lose_power_until(&server, due)?;
    check_caught_up(&server, "jobs are created just before a power loss", &["new-daily", "new-once", "new-ephemeral"])
}

/// A one-off job that is missing from the new cluster may have run and deleted itself, unless it was due in the outage.
pub fn one_offs_without_a_volume(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, &manifest_without_volumes()?)?;
    // The backup can take 75 s.
    let due = in_seconds(85 + HEARTBEAT_EXPIRY);
    server.save("kept", &once(due))?;
    server.save_with("ephemeral", &once(due), &json!({"ephemeral": true}))?;
    wait_for_backup(&server.servers, 2)?;
    server.wait_for_audit(seconds(in_seconds(0)))?;
    lose_power_until(&server, due)?;
    check_caught_up(&server, "one-off jobs are due after the loss of the only disk", &["kept", "ephemeral"])
}

/// No log can show what an uninjected agent has received, but none is needed for a run without a scheduler.
pub fn outage_with_a_plain_agent(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    server.start_plain_agent()?;
    let due = in_seconds(HEARTBEAT_EXPIRY + 20);
    server.save_with("export", &daily(due), &json!({"tags": on_an_agent()}))?;
    lose_power_until(&server, due)?;
    // A plain agent does not look for the server's new address.
    server.servers.run_kubectl(&["rollout", "restart", "deployment/dkron-agent"])?;
    check_caught_up(&server, "a job for an uninjected agent is due during a power loss", &["export"])
}

/// Stops every process of the server at once, and brings it back after the Unix second `due`.
fn lose_power_until(server: &SingleServer<'_>, due: u64) -> Result<()> {
    let servers = &server.servers;
    let commands = ["ha-sidecar\0label", "ha-init\0run"].map(|command| servers.find_process("dkron-0", command));
    let processes = commands.into_iter().chain([servers.find_dkron_process(&servers.get("dkron-0")?)]);
    let processes = processes.collect::<Result<Vec<_>>>()?.join(" ");
    servers.run_shell(&format!("kill -STOP {processes}"))?;
    ensure!(in_seconds(HEARTBEAT_EXPIRY) < due, "the power loss came too close to the due time");
    scale(servers, 0)?;
    wait_until("the pod to terminate", STARTUP_TIMEOUT, || Ok(servers.get("dkron-0")?.is_terminating.then_some(())))?;
    servers.run_shell(&format!("kill -KILL {processes} || true"))?;
    sleep_until(seconds(due + 1))?;
    scale(servers, 1)?;
    server.wait_until_ready()
}

fn check_caught_up(server: &SingleServer<'_>, scenario: &str, jobs: &[&str]) -> Result<()> {
    let missed = server.await_report(|missed| {
        jobs.iter().all(|job| missed.outcomes(job) == ["caughtUp"] && !server.starts(job).is_empty())
    })?;
    let mut row = Row::new(server.servers.cluster, scenario, "each is caught up once");
    for job in jobs {
        let failure =
            format!("{job} started {} times, and is listed as {:?}", server.starts(job).len(), missed.of(job));
        row = row.check(server.starts(job).len() == 1 && missed.outcomes(job) == ["caughtUp"], &failure);
    }
    row.finish()
}

/// The server that has received the request goes on with it, as web servers do.
pub fn request_outlives_its_container(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let job =
        Job::new("billing", Schedule::Every { period: 10, offset: 0 }, 80, &Tag::server()).over_http_with_timeout(90);
    server.api()?.save(&job.definition(server.ledger.address))?;
    wait_for_unfinished_execution(&server.servers, "billing")?;
    Crash::Container.cause(&server.servers, &server.servers.get("dkron-0")?)?;
    let second = wait_until("the next request", seconds(240), || Ok(server.starts("billing").get(1).copied()))?;
    let distance = second.saturating_sub(server.starts("billing")[0]);
    Row::new(cluster, "the container is killed during the request of a `forbid` job", "no request overlaps it")
        .measure_time("the next request began after", distance)
        .check(distance >= job.duration, "two requests overlapped")
        .finish()
}
