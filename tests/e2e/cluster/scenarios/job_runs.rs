//! Performs routine operations, such as rollouts, node drains and scaling, while dkron is running jobs. The checks are
//! those of [`LoadedCluster::measure`].

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::Result;
use dkron_ha::common::diagnostics::JOBS_WITHOUT_NODE;
use test_support::pod_client;
use test_support::report::{Row, Times};
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Job, Tag};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::loaded_cluster::{LoadedCluster, Operation};
use super::{STARTUP_TIMEOUT, agent_deployments, nodes, quick_start, repetitions, scale, seconds};

pub const EXAMPLE_MANIFEST: &str = include_str!("../../../../deploy/example/dkron.yaml");
pub const AGENTS_MANIFEST: &str = include_str!("../manifests/agents.yaml");

const LEADER_LAST_PATCH: &str =
    r#"{"spec":{"template":{"metadata":{"annotations":{"dkron-ha.io/rollout":"leader-last"}}}}}"#;

/// How long to wait for pods to be replaced. It allows each of three servers to use its whole grace period.
pub const ROLLOUT_TIMEOUT: Duration = seconds(1000);

/// Kubernetes replaces the pods by ordinal, wherever the leader is, so leadership can move with each of them.
pub const ROLLOUT_LEADER_CHANGES: RangeInclusive<usize> = 1..=3;

/// Restarts the servers under jobs of a few seconds, which is quick enough for every CI run. It uses the default
/// strategy, in which the leadership can move with each server.
pub fn short_rollout(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    let rollout =
        Operation::new("a rolling restart under short jobs", ROLLOUT_LEADER_CHANGES).each_step_within(seconds(60));
    // Each server waits for its runs before it stops, so longer ones would slow down every step.
    let quick_jobs = jobs::short(&Tag::agent()).into_iter().filter(|job| job.duration <= seconds(4));
    load_with_agents(&servers, quick_jobs.collect())?.measure(&rollout, [&servers], restart_servers)
}

/// Restarts the servers on three nodes. The jobs include some for which one due time means several runs.
pub fn rolling_restarts_on_three_nodes(cluster: &Cluster) -> Result<()> {
    nodes::ensure_three_nodes(cluster)?;
    let servers = start_tagged_servers(cluster)?;
    let count = repetitions(1, 10);
    let restarts = Operation::new(&format!("{count} rolling restarts of the servers"), ROLLOUT_LEADER_CHANGES);
    let mut loaded = load_with_agents(&servers, [jobs::full(&Tag::agent()), jobs::compound(2)].concat())?;
    loaded.measure(&restarts, 0..count, |_| restart_servers(&servers))
}

/// Restarts servers that need tens of seconds to apply their log, while a job is due every second.
pub fn rolling_restarts_with_a_history(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    create_history(servers.leader_address()?)?;
    let count = repetitions(1, 3);
    let restarts =
        Operation::new(&format!("{count} rolling restarts of servers with a history"), ROLLOUT_LEADER_CHANGES);
    let mut loaded = LoadedCluster::start(&servers, vec![jobs::tick("tick", &Tag::server())])?;
    loaded.measure(&restarts, 0..count, |_| restart_servers(&servers))
}

/// Stores 1,500 executions with 8 KB of output each.
pub fn create_history(leader: Ipv4Addr) -> Result<()> {
    pod_client::jobs::create_history(leader, 1500, 8192)
}

/// Runs the README's quick start on three nodes. Then, while jobs are running, restarts the servers and the agents,
/// drains each node, and scales the servers up and down.
pub fn routine_operations(cluster: &Cluster) -> Result<()> {
    nodes::ensure_three_nodes(cluster)?;
    quick_start::with_servers(cluster, |servers, _| {
        let mut loaded = load_with_agents(servers, jobs::full(&Tag::agent()))?;
        let results = [
            loaded.measure(&Operation::new("a leader-last rollout", 1..=1), [LEADER_LAST_PATCH], |patch| {
                servers.run_kubectl(&["patch", "statefulset/dkron", "--patch", patch])?;
                servers.wait_for_rollout(ROLLOUT_TIMEOUT)?;
                servers.wait_until_healthy(3, STARTUP_TIMEOUT)
            }),
            loaded.measure(&Operation::new("a rolling restart of the agents", 0..=0), [servers], restart_agents),
            loaded.measure(&Operation::new("a drain of each node", 0..=1), nodes::node_numbers(cluster), |node| {
                nodes::drain_and_uncordon(cluster, node)?;
                servers.wait_until_healthy(3, STARTUP_TIMEOUT)
            }),
            loaded.measure(
                &Operation::new("scaling from 3 to 5 to 3", 0..=1).each_step_within(seconds(30)),
                [5, 3],
                |replicas| scale::scale_to(servers, replicas).map(drop),
            ),
        ];
        results.into_iter().collect()
    })
}

/// Restarts the leader and then a follower, while that follower executes a 100 s run. The run must end and be recorded.
pub fn long_run_on_a_follower(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    // The leader leaves 65 s into the run. If a long job kept its pod alive for 35 s more, the result would be lost, as
    // "When a run can be lost" in docs/guarantees.md says.
    let mut background = jobs::full(&Tag::agent());
    background.retain(|job| job.duration < seconds(30));
    let mut loaded = load_with_agents(&servers, background)?;
    let leader = servers.leader()?;
    let follower = servers.follower()?;
    loaded.workload.run_once(|schedule| Job::new("once", schedule, 100, &Tag::new("pod", &follower.name)))?;
    // The job has no node while that follower is replaced.
    loaded.allow_finding(JOBS_WITHOUT_NODE, "once");
    let restarts = Operation::new("a 100 s run on a follower; the leader restarts, then the follower", 0..=1);
    loaded.measure(&restarts, [leader, follower], |server| servers.replace(&server, &[], ROLLOUT_TIMEOUT).map(drop))
}

/// Restarts all servers while an agent executes a job run that takes longer than the servers' termination grace period.
/// The run must finish, and dkron must record its result.
pub fn run_longer_than_the_grace_period(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    let mut loaded = load_with_agents(&servers, jobs::full(&Tag::agent()))?;
    loaded.workload.run_once(|schedule| Job::new("once", schedule, 360, &Tag::agent()))?;
    let name = "a rolling restart of the servers during a 360 s run on an agent";
    loaded.measure(&Operation::new(name, ROLLOUT_LEADER_CHANGES), [&servers], restart_servers)
}

/// Deletes a server whose current job run takes longer than the pod's termination grace period, so that dkron has to be
/// killed. A `DkronKilled` Event must report the kill.
pub fn kill_is_reported(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    let follower = servers.follower()?;
    let mut workload = servers.start_workload(Vec::new())?;
    workload.run_once(|schedule| Job::new("once", schedule, 600, &Tag::new("pod", &follower.name)))?;
    let deleted_at = Instant::now();
    servers.delete(&follower, &["--grace-period=25"])?;
    wait_until("the Event DkronKilled", seconds(90), || {
        let events = servers.kubectl.list_json("events", &servers.namespace)?;
        Ok(events.iter().any(|event| event["reason"] == "DkronKilled").then_some(()))
    })?;
    let elapsed = deleted_at.elapsed();
    Row::new(cluster, "a run outlasts its server's grace period of 25 s", "dkron is killed when it ends, with an Event")
        .measure_time("Event after", elapsed)
        .check(elapsed >= seconds(20), "dkron was killed too early")
        .finish()
}

/// Starts the servers of `deploy/example/dkron.yaml`, with the tags of [`start_with_pod_tags`].
pub fn start_tagged_servers(cluster: &Cluster) -> Result<Servers<'_>> {
    start_with_pod_tags(cluster, EXAMPLE_MANIFEST)
}

/// Starts the three servers of `manifest`. Each gets its pod name in the dkron tag `pod`, so that a job can target one
/// particular server.
pub fn start_with_pod_tags<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    let tag =
        "/data, '--tag=pod=$(NAME)']\n        env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]";
    let servers = Servers::apply(cluster, "runs", &manifest.replace("/data]", tag))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    Ok(servers)
}

/// Adds `count` agents to three servers, and waits until they are members.
pub fn start_agents(servers: &Servers<'_>, count: usize) -> Result<()> {
    servers.kubectl.apply(&AGENTS_MANIFEST.replace("replicas: 2", &format!("replicas: {count}")), &[])?.ok()?;
    servers.wait_for_members(3 + count, STARTUP_TIMEOUT)
}

/// Runs `operation` for each input, and returns how long each call took.
pub fn time_each<T>(inputs: impl IntoIterator<Item = T>, operation: impl Fn(T) -> Result<()>) -> Result<Times> {
    let mut durations = Times::default();
    for input in inputs {
        let started = Instant::now();
        operation(input)?;
        durations.push(started.elapsed());
    }
    Ok(durations)
}

pub fn restart_servers(servers: &Servers<'_>) -> Result<()> {
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
    servers.wait_for_rollout(ROLLOUT_TIMEOUT)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)
}

pub fn restart_agents(servers: &Servers<'_>) -> Result<()> {
    agent_deployments::redeploy(servers)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)
}

/// Adds two agents to the servers, and starts these jobs.
pub fn load_with_agents<'s>(servers: &'s Servers<'s>, jobs: Vec<Job>) -> Result<LoadedCluster<'s>> {
    start_agents(servers, 2)?;
    LoadedCluster::start(servers, jobs)
}
