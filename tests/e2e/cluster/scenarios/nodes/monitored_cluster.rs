//! Sets up the dkron clusters that the node scenarios disrupt, and measures the effect on their jobs and API clients.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::port::DKRON_RPC;
use dkron_ha::wrapper::dkron::leadership_transfer::transfer_leadership;
use serde_json::json;
use test_support::pod_client::jobs::{self, EACH_SECOND};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::{Report, Workload};

use crate::cluster::Cluster;
use crate::leader_watcher::{LeaderStats, LeaderWatcher};
use crate::ledger::{self, Ledger, Run, Ticks};
use crate::node::ZONE_COUNT;
use crate::report::RowExt as _;
use crate::scenarios::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};
use crate::servers::{Server, Servers, is_leader, job_names};

/// How long to wait for a node to be drained or a dkron cluster to recover. Neither should ever take this long.
pub const RECOVERY_TIMEOUT: Duration = seconds(420);

/// The number of jobs that never run, and only exist to show whether jobs are lost.
const IDLE_JOB_COUNT: usize = 10;

/// How many jobs each dkron cluster must keep: the idle jobs, and the job that runs every second. The jobs that the
/// `Workload` creates are not counted.
const JOB_COUNT: usize = IDLE_JOB_COUNT + 1;

/// Three servers with a job that runs every second, a `Workload` of short jobs, and a client that polls for the leader.
pub struct MonitoredCluster<'c> {
    /// The text "with volumes" or "without volumes", which identifies this dkron cluster in the results table.
    pub storage: &'static str,
    pub servers: Servers<'c>,
    ledger: Ledger,
    watcher: LeaderWatcher,
    workload: Workload,
}

/// The kind of disruption that a scenario causes. It determines how long the dkron cluster may be without a leader, and
/// whether it may lose runs.
#[derive(Clone, Copy)]
pub enum Disruption {
    Graceful,
    NodeFailure,
    PowerOutage,
}

/// The description of a node scenario, and the limits that it applies to both the dkron cluster with volumes and the
/// one without.
pub struct Expectation<'a> {
    pub scenario: &'a str,
    /// The scenario's limits in words, for the results table.
    pub limits: &'a str,
    pub disruption: Disruption,
    /// How long a cluster may take to become healthy again.
    pub recovery_limit: Duration,
}

/// What was measured on one cluster during a scenario.
pub struct Observations {
    storage: &'static str,
    pub leader_stats: LeaderStats,
    ticks: Ticks,
    /// The runs of the job that is due every second.
    pub runs: Vec<Run>,
    /// How many jobs the dkron cluster has at the end of the scenario, not counting those that the `Workload` created.
    job_count: usize,
    workload: Report,
}

/// Starts a cluster with volumes and one without, and returns them in that order. Both leaders are on the same node, so
/// that disrupting this node tests both clusters.
pub fn start_pair<'c>(cluster: &'c Cluster, namespace_prefix: &str) -> Result<[MonitoredCluster<'c>; 2]> {
    ensure_three_nodes(cluster)?;
    let with_volumes = Servers::apply(cluster, namespace_prefix, ledger::MANIFEST_WITH_VOLUMES)?;
    let without_volumes = Servers::apply(cluster, namespace_prefix, &ledger::manifest_without_volumes()?)?;
    with_volumes.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    without_volumes.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    move_leader(&without_volumes, node_of(&with_volumes.leader()?)?)?;
    let with_volumes = MonitoredCluster::start("with volumes", with_volumes);
    let without_volumes = MonitoredCluster::start("without volumes", without_volumes);
    Ok([with_volumes?, without_volumes?])
}

/// Transfers leadership to the server on this node.
fn move_leader(servers: &Servers<'_>, node: u8) -> Result<()> {
    wait_until(&format!("the leader to be on node {node}"), STARTUP_TIMEOUT, || {
        let server = server_on(servers, node)?.with_context(|| format!("no server on node {node}"))?;
        let address = server.address.context("the server has no IP address")?;
        if is_leader(address) {
            return Ok(server.has_leader_label.then_some(()));
        }
        // Ignore errors, because the next poll requests the leadership transfer again.
        let _ = transfer_leadership((address, DKRON_RPC).into(), seconds(1));
        thread::sleep(seconds(1));
        Ok(None)
    })?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)
}

pub fn server_on(servers: &Servers<'_>, node: u8) -> Result<Option<Server>> {
    Ok(servers.list()?.into_iter().find(|server| node_of(server).is_ok_and(|number| number == node)))
}

/// Ensures that three nodes are running and connected, and that the webhook admits pods.
pub fn ensure_three_nodes(cluster: &Cluster) -> Result<()> {
    let existing: Vec<_> = cluster.nodes().values().cloned().collect();
    existing.iter().try_for_each(|node| node.recover(&cluster.control_plane))?;
    if existing.len() < ZONE_COUNT.into() {
        (1..=ZONE_COUNT).try_for_each(|number| cluster.ensure_node(number).map(drop))?;
        // Spread the webhook's replicas over the nodes, as if it had been installed on a multi-node cluster.
        cluster.kubectl().run(&["rollout", "restart", "deployment", INSTALLATION, "-n", INSTALLATION], None)?.ok()?;
    }
    cluster.wait_for_webhook()?;
    // Ready webhook replicas are not enough, so wait until a pod is admitted. The API server keeps using its
    // connections to replicas that lost power, until a request has timed out on each connection.
    cluster.wait_for_admission().map(drop)
}

impl<'c> MonitoredCluster<'c> {
    fn start(storage: &'static str, servers: Servers<'c>) -> Result<Self> {
        let leader = servers.leader_address()?;
        for number in 0..IDLE_JOB_COUNT {
            jobs::create(leader, &format!("invoices-{number}"), IDLE_SCHEDULE, "true", &json!({}))?;
        }
        jobs::create(leader, "tick", EACH_SECOND, ledger::COMMAND, &json!({"server": "true:1"}))?;
        let ledger = Ledger::for_namespace(&servers.namespace);
        wait_until("the first run of the job", seconds(30), || Ok(ledger.runs().ok().filter(|runs| !runs.is_empty())))?;
        let workload = servers.start_short_workload()?;
        let watcher = LeaderWatcher::via_pods(&servers);
        Ok(Self { storage, servers, ledger, watcher, workload })
    }

    /// Waits until all three servers are healthy, and returns how long after `since` that was.
    pub fn wait_until_healthy(&self, since: Instant) -> Result<Duration> {
        self.servers
            .wait_until_healthy(3, RECOVERY_TIMEOUT)
            .with_context(|| format!("the cluster {}", self.storage))?;
        Ok(since.elapsed())
    }

    /// Stops monitoring, and collects the results. The cluster must have a leader.
    pub fn finish(mut self) -> Result<Observations> {
        let leader_stats = self.watcher.finish()?;
        let leader = self.servers.leader_address()?;
        let runs = self.ledger.runs()?;
        let job_count = job_names(leader)?.len().saturating_sub(self.workload.job_count());
        let ticks = ledger::count_ticks(&runs)?;
        let workload = self.workload.report()?;
        Ok(Observations { storage: self.storage, leader_stats, ticks, runs, job_count, workload })
    }
}

impl Observations {
    /// Builds a row with the checks that apply to every disruption: the cluster had a leader again and was healthy in
    /// time, no run was duplicated, and no job was lost.
    pub fn to_row(&self, cluster: &Cluster, expectation: &Expectation<'_>, recovery_time: Duration) -> Row {
        let scenario = format!("{}; {}", expectation.scenario, self.storage);
        let row = Row::new(cluster, &scenario, &format!("{}; no run duplicated, no job lost", expectation.limits));
        let (row, gap_limit) = match expectation.disruption {
            Disruption::Graceful => (row.jobs_undisturbed(&self.workload), seconds(1)),
            Disruption::NodeFailure => {
                let has_elected = self.leader_stats.longest_gap < seconds(45);
                (
                    row.no_run_duplicated(&self.workload).check(has_elected, "no leader while the node was away"),
                    seconds(5),
                )
            }
            Disruption::PowerOutage => (row.no_run_duplicated(&self.workload), RECOVERY_TIMEOUT),
        };
        let stats = &self.leader_stats;
        let simultaneous_runs = ledger::describe_simultaneous_runs(&self.runs);
        row.measure_time("healthy after", recovery_time)
            .at_most(recovery_time, expectation.recovery_limit, "becoming healthy")
            .measure_time("longest leader gap", stats.longest_gap)
            .measure("leader changes", stats.leader_changes())
            .measure_ticks(&self.ticks)
            .measure("jobs", format!("{} of {JOB_COUNT}", self.job_count))
            .at_most(
                stats.longest_gap,
                gap_limit,
                &format!("the leader gap that began at {:.3}", stats.longest_gap_start),
            )
            .check(
                self.ticks.duplicated == 0,
                &format!("a tick ran twice; runs in the same second: {simultaneous_runs}"),
            )
            .check(self.job_count == JOB_COUNT, "jobs were lost")
    }
}

/// Returns the number of the node on which a server's pod is scheduled.
pub fn node_of(server: &Server) -> Result<u8> {
    let name = server.pod["spec"]["nodeName"].as_str().with_context(|| format!("{} is not scheduled", server.name))?;
    let number = name.rsplit('-').next().and_then(|number| number.parse().ok());
    number.with_context(|| format!("unexpected node name {name}"))
}
