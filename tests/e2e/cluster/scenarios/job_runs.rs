//! Routine operations under the job workload: none of them may kill, duplicate or fail to record a run.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::figures::{Row, Times};
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::servers::Servers;
use crate::workload::Workload;
use crate::workload::jobs::{self, Job, Tag};

use super::{FORMED_WITHIN, nodes, quick_start, scale, seconds, times};

const SERVERS: &str = include_str!("../../../../deploy/example/dkron.yaml");
pub const AGENTS: &str = include_str!("../manifests/agents.yaml");

const LEADER_LAST: &str = r#"{"spec":{"template":{"metadata":{"annotations":{"dkron-ha.io/rollout":"leader-last"}}}}}"#;

/// Each of three servers may use its whole grace period.
const ROLL_TIMEOUT: Duration = seconds(1000);

/// Runs the README's quick start on three nodes, and then each routine operation in turn.
pub fn routine_operations(cluster: &Cluster) -> Result<()> {
    nodes::have_three_nodes(cluster)?;
    quick_start::with_servers(cluster, |servers, _| {
        let mut subject = Subject::new(servers)?;
        let rolls = times(1, 10);
        let results = [
            subject.measure(&format!("{rolls} rolling restarts of the servers"), 0..rolls, |_| roll(servers)),
            subject.measure("a leader-last rollout", [LEADER_LAST], |patch| {
                servers.run(&["patch", "statefulset/dkron", "--patch", patch])?;
                servers.until_rolled_out(ROLL_TIMEOUT)?;
                servers.until_whole(3, FORMED_WITHIN)
            }),
            subject.measure("a rolling restart of the agents", [servers], roll_agents),
            subject.measure("a drain of each node", nodes::numbers(cluster), |node| {
                nodes::drain_and_uncordon(cluster, node)?;
                servers.until_whole(3, FORMED_WITHIN)
            }),
            subject.measure("scaling from 3 to 5 to 3", [5, 3], |replicas| scale::scale(servers, replicas).map(drop)),
        ];
        results.into_iter().collect()
    })
}

pub fn long_run_on_a_follower(cluster: &Cluster) -> Result<()> {
    let servers = tagged_servers(cluster)?;
    let mut subject = Subject::new(&servers)?;
    let (leader, follower) = (servers.leader()?, servers.follower()?);
    subject.workload.run_once(|schedule| Job::new("once", schedule, 100, &Tag::new("pod", &follower.name)))?;
    subject.measure("a 100 s run on a follower; the leader restarts, then the follower", [leader, follower], |server| {
        servers.replace(&server, &[], ROLL_TIMEOUT).map(drop)
    })
}

pub fn run_longer_than_the_grace_period(cluster: &Cluster) -> Result<()> {
    let servers = tagged_servers(cluster)?;
    let mut subject = Subject::new(&servers)?;
    subject.workload.run_once(|schedule| Job::new("once", schedule, 360, &Tag::agent()))?;
    subject.measure("a rolling restart of the servers during a 360 s run on an agent", [&servers], roll)
}

/// A run on a terminating server cannot outlast the grace period. The operator must learn that it was killed.
pub fn kill_is_reported(cluster: &Cluster) -> Result<()> {
    let servers = tagged_servers(cluster)?;
    let follower = servers.follower()?;
    let mut workload = servers.workload(Vec::new())?;
    workload.run_once(|schedule| Job::new("once", schedule, 600, &Tag::new("pod", &follower.name)))?;
    let deleted = Instant::now();
    servers.delete(&follower, &["--grace-period=25"])?;
    wait_until("the Event DkronKilled", seconds(90), || {
        let events = servers.kubectl.list_json("events", &servers.namespace)?;
        Ok(events.iter().any(|event| event["reason"] == "DkronKilled").then_some(()))
    })?;
    let took = deleted.elapsed();
    Row::new(cluster, "a run outlasts its server's grace period of 25 s", "killed at the end of it, with an Event")
        .took("Event after", took)
        .claim(took >= seconds(20), "dkron was killed too early")
        .finish()
}

/// The example's servers, each with its pod name in the tag `pod`.
fn tagged_servers(cluster: &Cluster) -> Result<Servers<'_>> {
    let tag =
        "/data, '--tag=pod=$(NAME)']\n        env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]";
    let servers = Servers::apply(cluster, "runs", &SERVERS.replace("/data]", tag))?;
    servers.until_whole(3, FORMED_WITHIN)?;
    Ok(servers)
}

fn roll(servers: &Servers<'_>) -> Result<()> {
    servers.run(&["rollout", "restart", "statefulset/dkron"])?;
    servers.until_rolled_out(ROLL_TIMEOUT)?;
    servers.until_whole(3, FORMED_WITHIN)
}

fn roll_agents(servers: &Servers<'_>) -> Result<()> {
    let pods = || servers.run(&["get", "pods", "--selector=app=dkron-agent", "--output=name"]).map(|list| list.stdout);
    let old = pods()?;
    servers.run(&["rollout", "restart", "deployment/dkron-agent"])?;
    wait_until("the old agents to be gone", ROLL_TIMEOUT, || {
        Ok(pods()?.lines().all(|pod| !old.contains(pod)).then_some(()))
    })?;
    servers.until_members(5, FORMED_WITHIN)
}

/// Three servers and two agents under the full workload.
struct Subject<'c> {
    cluster: &'c Cluster,
    workload: Workload,
}

impl<'c> Subject<'c> {
    fn new(servers: &Servers<'c>) -> Result<Self> {
        servers.kubectl.apply(AGENTS, &[])?.ok()?;
        servers.until_members(5, FORMED_WITHIN)?;
        Ok(Self { cluster: servers.cluster, workload: servers.workload(jobs::full(&Tag::agent()))? })
    }

    /// Runs `operation` for each input, and adds a row with what happened to the runs in the meantime.
    fn measure<T>(
        &mut self,
        name: &str,
        inputs: impl IntoIterator<Item = T>,
        operation: impl Fn(T) -> Result<()>,
    ) -> Result<()> {
        let mut took = Times::default();
        for input in inputs {
            let started = Instant::now();
            operation(input)?;
            took.push(started.elapsed());
        }
        Row::new(self.cluster, name, "no run killed, duplicated or unrecorded; no job blocked; gap <= 2 s")
            .shows("took", took)
            .jobs_undisturbed(&self.workload.report()?)
            .finish()
    }
}
