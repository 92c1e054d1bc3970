//! Tests node maintenance and node failures.
//!
//! Each disruption is applied to two dkron clusters at once: one with persistent volumes, which any node in their zone
//! can mount, and one without. No job run may be duplicated, and a dkron cluster may only lose jobs if all of its
//! servers lose their data.

mod monitored_cluster;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use test_support::markdown;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE};
use crate::ledger::Run;
use crate::node::node_name;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, is_full_run, repetitions, seconds};

use monitored_cluster::{Disruption, Expectation, MonitoredCluster, RECOVERY_TIMEOUT, server_on, start_pair};

pub use monitored_cluster::{ensure_three_nodes, node_of};

const RECOVERY_PAGE: &str = include_str!("../../../../../docs/recovery.md");

/// How long a node stays partitioned. This is long enough for Kubernetes to notice that the node is unreachable.
const PARTITION_DURATION: Duration = seconds(60);

/// With three nodes, each node must get one dkron server. With only two schedulable nodes, all three servers must still
/// start.
pub fn spreads_servers(cluster: &Cluster) -> Result<()> {
    ensure_three_nodes(cluster)?;
    let on_three_nodes = Servers::apply(cluster, "spread", PLAIN_MANIFEST)?;
    on_three_nodes.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let used_of_three = nodes_used_by(&on_three_nodes)?;
    cluster.kubectl().run(&["cordon", "node-3"], None)?.ok()?;
    let on_two_nodes = Servers::apply(cluster, "spread", PLAIN_MANIFEST)?;
    let startup = on_two_nodes.wait_until_healthy(3, STARTUP_TIMEOUT);
    let startup_time = on_two_nodes.applied_at.elapsed();
    cluster.kubectl().run(&["uncordon", "node-3"], None)?.ok()?;
    startup?;
    let used_of_two = nodes_used_by(&on_two_nodes)?;
    let expected = "one server on each node; with two nodes, all three start";
    Row::new(cluster, "three servers on three nodes in separate zones, then on two nodes", expected)
        .measure("nodes used out of three", used_of_three.len())
        .measure("out of two", used_of_two.len())
        .measure_time("healthy on two nodes after", startup_time)
        .check(used_of_three.len() == 3, "two servers share a node")
        .finish()
}

fn nodes_used_by(servers: &Servers<'_>) -> Result<BTreeSet<u8>> {
    servers.list()?.iter().map(node_of).collect()
}

/// Drains and uncordons one node after another. Every run that is due must start, end and be recorded.
pub fn drain(cluster: &Cluster) -> Result<()> {
    let pair = start_pair(cluster, "drain")?;
    let mut longest_recovery = [Duration::ZERO; 2];
    // Unless `DKRON_HA_CASES` is set, only one node is drained. Start with the node that hosts the leaders of
    // both dkron clusters.
    let mut nodes = node_numbers(cluster);
    let leader_node = node_of(&pair[0].servers.leader()?)?;
    nodes.sort_by_key(|number| *number != leader_node);
    for number in nodes.into_iter().take(repetitions(1, 3)) {
        drain_and_uncordon(cluster, number)?;
        track_longest_recovery(&pair, &mut longest_recovery)?;
    }
    let expectation = Expectation {
        scenario: "`kubectl drain` of each node in turn",
        limits: "<= 1 s without a leader; healthy <= 60 s after the node is uncordoned",
        disruption: Disruption::Graceful,
        recovery_limit: seconds(60),
    };
    report(cluster, &expectation, pair, longest_recovery)
}

/// Cuts the power of the node that hosts the leaders of two dkron clusters, one with volumes and one without. Later the
/// node boots again with its disk. The other servers must elect a leader within 5 s.
pub fn failure_and_recovery(cluster: &Cluster) -> Result<()> {
    let pair = start_pair(cluster, "death")?;
    let node = cluster.ensure_node(node_of(&pair[0].servers.leader()?)?)?;
    node.cut_power();
    thread::sleep(outage_duration());
    node.restore_power(&cluster.control_plane)?;
    let recovery_times = wait_for_recovery(&pair, Instant::now())?;
    let expectation = Expectation {
        scenario: &format!("the leader's node fails, and is back after {} s", outage_duration().as_secs()),
        limits: "<= 5 s without a leader; healthy <= 120 s after the node is back",
        disruption: Disruption::NodeFailure,
        recovery_limit: seconds(120),
    };
    report(cluster, &expectation, pair, recovery_times)
}

/// Destroys the node that hosts the leaders of two dkron clusters, one with volumes and one without. After the commands
/// in docs/recovery.md, which delete the node and the volume claim, the lost server must rejoin from another node with
/// an empty disk.
pub fn permanent_loss(cluster: &Cluster) -> Result<()> {
    let pair = start_pair(cluster, "given-up")?;
    // Run the recovery commands only for the dkron cluster with volumes, because only it has a claim to delete. The
    // cluster without volumes just needs the Node object to be deleted, which the same commands do.
    let servers = &pair[0].servers;
    let lost_server = servers.leader()?;
    let number = node_of(&lost_server)?;
    cluster.ensure_node(number)?.cut_power();
    thread::sleep(seconds(60));
    cluster.destroy_node(number)?;
    let started_at = Instant::now();
    for command in markdown::commands(RECOVERY_PAGE, "lost-node")? {
        let command = command
            .replace("worker-1", &node_name(number))
            .replace(EXAMPLE_NAMESPACE, &servers.namespace)
            .replace("dkron-1", &lost_server.name);
        servers.run_shell(&command)?;
    }
    let recovery_times = wait_for_recovery(&pair, started_at);
    // Replace the lost node even if the recovery has failed, because later scenarios need three nodes.
    cluster.ensure_node(number)?;
    let expectation = Expectation {
        scenario: "the leader's node fails, and an operator deletes it after 60 s",
        limits: "<= 5 s without a leader; healthy <= 120 s after the deletion",
        disruption: Disruption::NodeFailure,
        recovery_limit: seconds(120),
    };
    report(cluster, &expectation, pair, recovery_times?)
}

fn unix_seconds() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// Partitions the node that hosts the leaders of two dkron clusters, one with volumes and one without. The node keeps
/// running. In each cluster, the majority must elect a new leader, and the isolated server must stop running jobs.
pub fn network_partition(cluster: &Cluster) -> Result<()> {
    let pair = start_pair(cluster, "cut-off")?;
    let number = node_of(&pair[0].servers.leader()?)?;
    let isolated_servers: Vec<Option<Server>> =
        pair.iter().map(|monitored| server_on(&monitored.servers, number)).collect::<Result<_>>()?;
    let node = cluster.ensure_node(number)?;
    let partitioned_at = unix_seconds()?;
    node.disconnect()?;
    thread::sleep(PARTITION_DURATION);
    let healed_at = unix_seconds()?;
    node.reconnect()?;
    let recovery_times = wait_for_recovery(&pair, Instant::now())?;
    let expectation = Expectation {
        scenario: &format!("the leader's node is partitioned for {} s", PARTITION_DURATION.as_secs()),
        limits: "the majority is <= 5 s without a leader; the isolated server runs no job; \
                 healthy <= 120 s after the partition ends",
        disruption: Disruption::NodeFailure,
        recovery_limit: seconds(120),
    };
    // Allow the isolated server to start job runs in the first seconds of the partition, because an isolated leader
    // takes up to two seconds to notice that it has lost its followers.
    let forbidden_period = partitioned_at + 3..healed_at;
    let results = pair.into_iter().zip(recovery_times).zip(isolated_servers).map(|((monitored, time), isolated)| {
        let observations = monitored.finish()?;
        let ran_while_isolated = |run: &&Run| {
            isolated.as_ref().is_some_and(|server| server.name == run.source) && forbidden_period.contains(&run.second)
        };
        let isolated_runs = observations.runs.iter().filter(ran_while_isolated).count();
        observations
            .to_row(cluster, &expectation, time)
            .measure("runs on the isolated server", isolated_runs)
            .check(isolated.is_some_and(|server| server.has_leader_label), "the isolated server was not the leader")
            .check(observations.leader_stats.leader_changes() >= 1, "the leader did not change")
            .check(isolated_runs == 0, "the isolated server ran jobs")
            .finish()
    });
    run_all(results)
}

/// Restarts the leader's dkron container in each of two dkron clusters while the API server is down. The servers must
/// recover without the API server, and the webhook must admit pods within 10 s after the API server is back.
pub fn api_server_outage(cluster: &Cluster) -> Result<()> {
    let pair = start_pair(cluster, "api-away")?;
    let snapshots = pair.iter().map(|monitored| monitored.servers.list()).collect::<Result<Vec<_>>>()?;
    cluster.control_plane.kill_component("kube-apiserver")?;
    thread::sleep(outage_duration() / 2);
    for leader in snapshots.iter().flatten().filter(|server| server.has_leader_label) {
        cluster.ensure_node(node_of(leader)?)?.terminate_container(&leader.uid, "dkron")?;
    }
    thread::sleep(outage_duration() / 2);
    let outage_ended_at = Instant::now();
    let mut recovery_times = [Duration::ZERO; 2];
    for ((monitored, snapshot), time) in pair.iter().zip(&snapshots).zip(&mut recovery_times) {
        monitored.servers.wait_for_voters(snapshot, RECOVERY_TIMEOUT)?;
        *time = outage_ended_at.elapsed();
    }
    cluster.control_plane.start_component("kube-apiserver")?;
    cluster.control_plane.wait_for_api_server()?;
    // Measure how soon after the API server's return a pod is admitted, rather than how soon a new dkron cluster is up.
    // Of the steps in starting a dkron cluster after this outage, admission is the one that depends on dkron-ha.
    let api_server_ready_at = Instant::now();
    cluster.wait_for_admission()?;
    let admission_time = api_server_ready_at.elapsed();
    let outage_seconds = outage_duration().as_secs();
    let expectation = Expectation {
        scenario: &format!("the API server is down for {outage_seconds} s, and the leader's container restarts"),
        limits: "<= 1 s without a leader; healthy before the API server is back",
        disruption: Disruption::Graceful,
        recovery_limit: seconds(5),
    };
    let outage_result = report(cluster, &expectation, pair, recovery_times);
    // Controllers and kubelets take up to 90 s to reconnect to the API server. Starting a dkron cluster ensures that
    // they work again before the next scenario begins.
    Servers::apply(cluster, "awake", PLAIN_MANIFEST)?.wait_until_healthy(3, seconds(240))?;
    Row::new(cluster, "a server pod in a new namespace, after an API server outage", "admitted <= 10 s")
        .measure_time("admitted after", admission_time)
        .at_most(admission_time, seconds(10), "admitting a pod")
        .finish()
        .and(outage_result)
}

/// Cuts the power of all nodes at once, under one dkron cluster with volumes and one without. Both clusters must be
/// healthy within 60 s after the nodes are back, and the one with volumes must still have its jobs.
pub fn power_outage(cluster: &Cluster) -> Result<()> {
    let [with_volumes, without_volumes] = start_pair(cluster, "blackout")?;
    let nodes: Vec<_> = cluster.nodes().values().cloned().collect();
    for node in &nodes {
        node.cut_power();
    }
    thread::sleep(seconds(5));
    nodes.iter().try_for_each(|node| node.restore_power(&cluster.control_plane))?;
    let restored_at = Instant::now();
    let recovery_time = with_volumes.wait_until_healthy(restored_at)?;
    let bootstrap_time = without_volumes.wait_until_healthy(restored_at)?;
    // Leave a working webhook for the next scenario.
    ensure_three_nodes(cluster)?;
    let scenario = "all nodes lose power";
    // Without volumes, dkron's data was lost with its containers, so the servers bootstrap a new cluster.
    let expected = "a new cluster <= 60 s after the nodes are ready";
    let bootstrap_result = Row::new(cluster, &format!("{scenario}; {}", without_volumes.storage), expected)
        .measure_time("healthy after", bootstrap_time)
        .at_most(bootstrap_time, seconds(60), "becoming healthy")
        .finish();
    let expectation = Expectation {
        scenario,
        limits: "healthy <= 60 s after the nodes are ready",
        disruption: Disruption::PowerOutage,
        recovery_limit: seconds(60),
    };
    with_volumes.finish()?.to_row(cluster, &expectation, recovery_time).finish().and(bootstrap_result)
}

/// Adds three new nodes, and drains and deletes the old ones one by one. Jobs must keep being scheduled, and every run
/// that starts must end and be recorded.
pub fn pool_replacement(cluster: &Cluster) -> Result<()> {
    let pair = start_pair(cluster, "pool")?;
    let old_nodes = node_numbers(cluster);
    let highest = old_nodes.last().context("the cluster has no nodes")?;
    (1..=3).try_for_each(|offset| cluster.ensure_node(highest + offset).map(drop))?;
    for number in &old_nodes {
        cluster.kubectl().run(&["cordon", &node_name(*number)], None)?.ok()?;
    }
    let mut longest_recovery = [Duration::ZERO; 2];
    for number in old_nodes {
        drain_node(cluster, number)?;
        cluster.destroy_node(number)?;
        cluster.kubectl().run(&["delete", "node", &node_name(number)], None)?.ok()?;
        track_longest_recovery(&pair, &mut longest_recovery)?;
    }
    let expectation = Expectation {
        scenario: "three new nodes replace the old ones",
        limits: "<= 1 s without a leader; healthy <= 60 s after each node is deleted",
        disruption: Disruption::Graceful,
        recovery_limit: seconds(60),
    };
    report(cluster, &expectation, pair, longest_recovery)
}

pub fn node_numbers(cluster: &Cluster) -> Vec<u8> {
    cluster.nodes().keys().copied().collect()
}

/// How long a simulated outage lasts: one minute, or five with `DKRON_HA_CASES`. Five minutes is about how long
/// an operator needs to notice an outage and act.
fn outage_duration() -> Duration {
    seconds(if is_full_run() { 300 } else { 60 })
}

pub fn drain_and_uncordon(cluster: &Cluster, number: u8) -> Result<()> {
    drain_node(cluster, number)?;
    cluster.kubectl().run(&["uncordon", &node_name(number)], None)?.ok().map(drop)
}

/// Runs `kubectl drain` to completion. It does not use `Kubectl::run`, because evicting a webhook replica takes 90 s,
/// which exceeds that method's timeout.
fn drain_node(cluster: &Cluster, number: u8) -> Result<()> {
    let name = node_name(number);
    let mut process = cluster.kubectl().stream(&["drain", &name, "--ignore-daemonsets", "--delete-emptydir-data"])?;
    let status = wait_until(&format!("{name} to be drained"), RECOVERY_TIMEOUT, || Ok(process.try_wait()?));
    let _ = process.kill();
    ensure!(status?.success(), "kubectl drain {name} failed");
    Ok(())
}

/// Waits until both dkron clusters in `pair` are healthy, and returns for each how long after `since` that was.
fn wait_for_recovery(pair: &[MonitoredCluster<'_>; 2], since: Instant) -> Result<[Duration; 2]> {
    let [with_volumes, without_volumes] = pair;
    Ok([with_volumes.wait_until_healthy(since)?, without_volumes.wait_until_healthy(since)?])
}

/// Waits until both dkron clusters in `pair` are healthy. `longest` holds each cluster's longest recovery time so far,
/// and is raised if this recovery took longer.
fn track_longest_recovery(pair: &[MonitoredCluster<'_>; 2], longest: &mut [Duration; 2]) -> Result<()> {
    for (time, longest) in wait_for_recovery(pair, Instant::now())?.into_iter().zip(longest) {
        *longest = time.max(*longest);
    }
    Ok(())
}

/// Stops monitoring the dkron cluster with volumes and the one without, and adds a row for each to the results table.
fn report(
    cluster: &Cluster,
    expectation: &Expectation<'_>,
    pair: [MonitoredCluster<'_>; 2],
    recovery_times: [Duration; 2],
) -> Result<()> {
    let clusters = pair.into_iter().zip(recovery_times);
    run_all(clusters.map(|(monitored, time)| monitored.finish()?.to_row(cluster, expectation, time).finish()))
}

/// Consumes all of `results`, and then returns the first error. Evaluating an item adds a row to the results table, so
/// stopping at the first error would leave rows out.
fn run_all(results: impl Iterator<Item = Result<()>>) -> Result<()> {
    results.collect::<Vec<_>>().into_iter().collect()
}
