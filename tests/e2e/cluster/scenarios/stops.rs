//! Stops the leader while an agent executes long runs that it has dispatched. The leader must wait only for what its exit
//! would lose, and never beyond its real deadline.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Job, Schedule, Tag};
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::job_recovery::sleep_until;
use super::{STARTUP_TIMEOUT, job_runs, seconds};

/// A little more than the age at which the leader stops waiting for a run on another node.
const OLD_RUN_AGE: Duration = seconds(66);

/// Evicts the leader just after a long run has started, and the next leader when such a run is a minute old.
pub fn eviction(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster)?;
    let mut results = Vec::new();
    for (job, age, limit) in [("young", Duration::ZERO, 75), ("old", seconds(61), 20)] {
        let mut workload = servers.start_workload(Vec::new())?;
        workload.run_once(|schedule| Job::new(job, schedule, 85, &Tag::agent()))?;
        thread::sleep(age);
        let gone_after = evict(&servers, &servers.leader()?)?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
        let scenario = format!("the leader is evicted {} s into a long run on an agent", age.as_secs());
        let row = Row::new(cluster, &scenario, &format!("the pod is gone <= {limit} s; the run is recorded"))
            .measure_time("gone after", gone_after)
            .at_most(gone_after, seconds(limit), "the eviction");
        results.push(row.no_run_lost(&workload.report()?).finish());
    }
    results.into_iter().collect()
}

/// Kills the leader's pod while a job is due on the agents every second.
pub fn leader_crash(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster)?;
    let mut workload = servers.start_workload(vec![jobs::tick("tick", &Tag::agent())])?;
    let leader = servers.leader()?;
    let killed_at = Instant::now();
    servers.kill(&[&leader.name])?;
    servers.wait_until_healthy(3, 2 * STARTUP_TIMEOUT)?;
    Row::new(cluster, "the leader's pod is killed", "no run duplicated")
        .measure_time("a voter again after", killed_at.elapsed())
        .no_run_duplicated(&workload.report()?)
        .finish()
}

/// Agents always have a young ten-minute run. The leader is not the server that a rollout replaces last.
pub fn rollout_during_long_runs(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster)?;
    if servers.leader()?.name == "dkron-0" {
        servers.replace(&servers.leader()?, &[], STARTUP_TIMEOUT)?;
    }
    let every_30_seconds = Schedule::Every { period: 30, offset: 0 };
    let _workload =
        servers.start_workload(vec![Job::new("long", every_30_seconds, 600, &Tag::agent()).allow_overlap()])?;
    let started = Instant::now();
    job_runs::restart_servers(&servers)?;
    Row::new(cluster, "a rollout while agents run ten-minute jobs", "<= 180 s")
        .measure_time("took", started.elapsed())
        .at_most(started.elapsed(), seconds(180), "the rollout")
        .finish()
}

/// Only the leader that has started a job's first child knows that the second is due.
pub fn children_to_start(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster)?;
    let mut workload = servers.start_workload(Vec::new())?;
    workload.run_chain(&Tag::agent(), &[170, 1])?;
    servers.replace(&servers.leader()?, &[], seconds(330))?;
    Row::new(cluster, "the leader is deleted while the first of two children runs for 170 s", "each child runs once")
        .no_run_lost(&workload.report()?)
        .finish()
}

pub fn children_beyond_the_grace_period(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster)?;
    let mut workload = servers.start_workload(Vec::new())?;
    workload.run_chain(&Tag::agent(), &[170, 1])?;
    servers.delete(&servers.leader()?, &["--grace-period=30"])?;
    let message = wait_until("the Event RunsAbandoned", STARTUP_TIMEOUT, || {
        let events = servers.kubectl.list_json("events", &servers.namespace)?;
        Ok(events.iter().find(|event| event["reason"] == "RunsAbandoned").map(|event| event["message"].to_string()))
    })?;
    Row::new(cluster, "the same with a grace period of 30 s", "an Event names the child that is not started")
        .measure("Event", &message)
        .check(message.contains("chain-1"), "the Event does not name the child")
        .finish()
}

/// Measures for how long a leader that is leaving drops the results of old runs. One run ends every 0.2 s meanwhile.
pub fn loss_window(cluster: &Cluster) -> Result<()> {
    const RUNS_PER_SECOND: u32 = 5;
    const SPACING: Duration = Duration::from_millis(1000 / RUNS_PER_SECOND as u64);
    /// For how many seconds runs keep ending. That can delay the leadership transfer by 20 s.
    const SPAN: u32 = 30;
    let servers = start_with_agents(cluster)?;
    let first_due = unix_time().as_secs() + 10;
    let shortest_run = seconds(SPAN.into()) + OLD_RUN_AGE;
    // Runs that are all due in the same second start at uneven times, and so would not end evenly spaced.
    let job = |number: u32| {
        let due = Schedule::At(first_due + u64::from(number / RUNS_PER_SECOND));
        let mut job = Job::new(&format!("run-{number}"), due, 0, &Tag::agent());
        job.duration = shortest_run + SPACING * (number % RUNS_PER_SECOND);
        job
    };
    let mut workload = servers.start_workload((0..SPAN * RUNS_PER_SECOND).map(job).collect())?;
    let first_end = seconds(first_due) + shortest_run;
    sleep_until(first_end)?;
    let gone_after = evict(&servers, &servers.leader()?)?;
    let were_runs_ending = unix_time() < first_end + seconds(SPAN.into());
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let window = SPACING * u32::try_from(workload.report()?.unrecorded.len())?;
    Row::new(cluster, "runs older than a minute end every 0.2 s while the leader stops", "results are lost for <= 2 s")
        .measure_time("gone after", gone_after)
        .measure_time("window", window)
        .check(were_runs_ending, "the last run ended before the leader was gone, so the window was not measured")
        .at_most(window, seconds(2), "the window")
        .finish()
}

fn start_with_agents(cluster: &Cluster) -> Result<Servers<'_>> {
    let servers = job_runs::start_tagged_servers(cluster)?;
    job_runs::start_agents(&servers, 2)?;
    Ok(servers)
}

/// Evicts a pod, and returns how long it took to disappear.
pub fn evict(servers: &Servers<'_>, server: &Server) -> Result<Duration> {
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": server.name}}).to_string();
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", servers.namespace, server.name);
    wait_until("the PodDisruptionBudget to allow the eviction", STARTUP_TIMEOUT, || {
        Ok(servers.kubectl.run(&["create", "--raw", &path, "--filename=-"], Some(&eviction))?.ok().ok())
    })?;
    let evicted_at = Instant::now();
    wait_until("the evicted pod to be gone", seconds(330), || {
        Ok(servers.list()?.iter().all(|pod| pod.uid != server.uid).then_some(()))
    })?;
    Ok(evicted_at.elapsed())
}

/// Signals a container as a node that shuts down does: SIGTERM, and SIGKILL 25 s later. Returns how long it lived on.
pub fn shut_down(servers: &Servers<'_>, server: &Server) -> Result<Duration> {
    let pid = if server.is_injected() {
        servers.find_process(&server.name, "ha-init\0run")?
    } else {
        servers.find_dkron_process(server)?
    };
    servers.run_shell(&format!("kill -TERM {pid}"))?;
    let signalled_at = Instant::now();
    let has_exited = || std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty();
    if wait_until("the container to exit", seconds(25), || Ok(has_exited().then_some(()))).is_err() {
        servers.run_shell(&format!("kill -KILL {pid}"))?;
    }
    Ok(signalled_at.elapsed())
}
