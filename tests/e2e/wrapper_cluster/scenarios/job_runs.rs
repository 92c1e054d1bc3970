//! What happens to job runs when servers stop, and how a frozen dkron recovers. The jobs and the counting are in
//! [`test_support::workload`].

use anyhow::{Context, Result, ensure};
use test_support::report::{Row, Times};
use test_support::wait::pause;
use test_support::workload::jobs::{self, Job, Tag};

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel, pod_name};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

/// Starts the servers and one agent.
pub fn form_with_agent(cluster: &Cluster, servers: u32) -> Result<Vec<Ordinal>> {
    let servers = form_cluster(cluster, servers)?;
    cluster.start_agents(1)?;
    cluster.wait_for_agents(1, cluster.now(), seconds(60))?;
    Ok(servers)
}

fn replace(cluster: &Cluster, server: Ordinal) -> Result<()> {
    cluster.restart(server)?;
    cluster.wait_until_ready(server, seconds(120)).map(drop)
}

/// Replaces the servers from the highest ordinal down, as the StatefulSet controller does.
pub fn rolling_restart() -> Result<()> {
    let dkron = Dkron::primary()?;
    let rolls = repetitions(1, 10);
    let mut roll_times = Times::default();
    let report = Cluster::with(ClusterSpec::new(&dkron, 3), "runs-roll", |cluster| {
        let servers = form_with_agent(cluster, 3)?;
        let mut workload = cluster.workload([jobs::short(&Tag::agent()), jobs::compound(1)].concat())?;
        for _ in 0..rolls {
            let started = cluster.now();
            servers.iter().rev().try_for_each(|server| replace(cluster, *server))?;
            roll_times.push(cluster.since(started));
        }
        workload.report()
    })?;
    Row::new("rolling restart under the job workload", &dkron, rolls, "no run lost; gap <= 2 s; <= 90 s each")
        .measure("roll", &roll_times)
        .at_most(roll_times.longest(), seconds(90), "the longest roll")
        .jobs_undisturbed(&report)
        .finish()
}

/// Rolls servers that need long to apply their log. If one of them took over leadership meanwhile, no job would start.
pub fn rolling_restart_with_a_history() -> Result<()> {
    let dkron = Dkron::primary()?;
    let report = Cluster::with(ClusterSpec::new(&dkron, 3), "runs-history", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        cluster.create_history(200, 30_000)?;
        let mut workload = cluster.workload(vec![jobs::tick("tick", &Tag::server())])?;
        servers.iter().rev().try_for_each(|server| replace(cluster, *server))?;
        workload.report()
    })?;
    Row::new("rolling restart of servers with a history", &dkron, 1, "no run lost; gap <= 2 s")
        .jobs_undisturbed(&report)
        .finish()
}

/// Restarts the leader while the first of two children runs on an agent, for more than half of the grace period.
pub fn leader_with_children_to_start() -> Result<()> {
    let dkron = Dkron::primary()?;
    let spec = ClusterSpec { grace: seconds(90), ..ClusterSpec::new(&dkron, 3) };
    Cluster::with(spec, "runs-children", |cluster| {
        form_with_agent(cluster, 3)?;
        let mut workload = cluster.workload(Vec::new())?;
        workload.run_chain(&Tag::agent(), &[50, 0])?;
        replace(cluster, cluster.leader().context("no leader")?)?;
        Row::new("the leader restarts during the first of two children", &dkron, 1, "each child runs once")
            .no_run_lost(&workload.report()?)
            .finish()
    })
}

/// Sends the leader SIGTERM without deleting its pod, while a long run that it has dispatched executes on an agent.
pub fn node_shutdown() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "runs-shutdown", |cluster| {
        form_with_agent(cluster, 3)?;
        let mut workload = cluster.workload(Vec::new())?;
        workload.run_once(|schedule| Job::new("long", schedule, 40, &Tag::agent()))?;
        let stop = cluster.terminate(cluster.leader().context("no leader")?)?;
        ensure!(workload.ledger().runs().iter().any(|run| !run.ended), "the leader waited for the run");
        Row::new(
            "the leader's node shuts down during a long run on an agent",
            &dkron,
            1,
            "stop <= 10 s; no run damaged",
        )
        .no_run_damaged(&workload.report()?)
        .measure("stop", Times(vec![stop.elapsed]))
        .at_most(stop.elapsed, seconds(10), "the stop")
        .check(stop.code == Some(0), "dkron did not exit cleanly")
        .finish()
    })
}

/// Restarts the leader while all jobs run on an agent. The leader runs no job itself and so looks idle, but the results
/// pass through it and must not be lost.
pub fn leader_with_remote_runs() -> Result<()> {
    let dkron = Dkron::primary()?;
    let report = Cluster::with(ClusterSpec::new(&dkron, 3), "runs-remote", |cluster| {
        form_with_agent(cluster, 3)?;
        let mut workload = cluster.workload(jobs::staggered(&Tag::agent()))?;
        replace(cluster, cluster.leader().context("no leader")?)?;
        workload.report()
    })?;
    Row::new("the leader restarts while its runs are on an agent", &dkron, 1, "no run lost; gap <= 2 s")
        .jobs_undisturbed(&report)
        .finish()
}

/// Restarts the leader and then a follower, while long jobs that the leader dispatched are running on that follower.
/// Once the dispatching leader has gone, `/v1/busy` no longer lists these runs, but they must still finish and be
/// recorded.
pub fn dispatcher_restarts_first() -> Result<()> {
    let dkron = Dkron::primary()?;
    let spec = ClusterSpec { grace: seconds(40), ..ClusterSpec::new(&dkron, 3) };
    let report = Cluster::with(spec, "runs-dispatcher", |cluster| {
        form_cluster(cluster, 3)?;
        let leader = cluster.leader().context("no leader")?;
        let follower = (leader + 1) % 3;
        let target = Tag::new("pod", &pod_name(follower));
        let mut workload = cluster.workload(Vec::new())?;
        workload.run_once(|schedule| Job::new("shell", schedule, 45, &target))?;
        workload.run_once(|schedule| Job::new("http", schedule, 45, &target).over_http())?;
        replace(cluster, leader)?;
        replace(cluster, follower)?;
        workload.report()
    })?;
    Row::new("long runs on a follower; the leader restarts, then the follower", &dkron, 1, "no run damaged")
        .no_run_damaged(&report)
        .finish()
}

pub fn single_server() -> Result<()> {
    restart_together("the only server restarts under the job workload", 1)
}

pub fn all_servers_together() -> Result<()> {
    restart_together("all servers restart together under the job workload", 3)
}

fn restart_together(scenario: &str, servers: u32) -> Result<()> {
    let dkron = Dkron::primary()?;
    let report = Cluster::with(ClusterSpec::new(&dkron, servers), "runs-together", |cluster| {
        let servers = form_with_agent(cluster, servers)?;
        let mut workload = cluster.workload(jobs::short(&Tag::agent()))?;
        in_parallel(&servers, &[], |server| replace(cluster, server))?;
        workload.report()
    })?;
    Row::new(scenario, &dkron, 1, "no run damaged").no_run_damaged(&report).finish()
}

/// The scheduler must not pause while the last leader waits for a long run.
pub fn last_server_with_a_long_run() -> Result<()> {
    let dkron = Dkron::primary()?;
    let job_seconds = repetitions(25, 95).try_into()?;
    for replicas in [1, 3].into_iter().take(repetitions(1, 2)) {
        let report = Cluster::with(ClusterSpec::new(&dkron, replicas), "runs-last", |cluster| {
            let servers = form_with_agent(cluster, replicas)?;
            let mut workload = cluster.workload(vec![jobs::tick("tick", &Tag::server())])?;
            workload.run_once(|schedule| Job::new("long", schedule, job_seconds, &Tag::agent()))?;
            in_parallel(&servers, &[], |server| replace(cluster, server))?;
            let runs = workload.ledger().runs();
            let long = runs.iter().find(|run| run.job == "long").context("the long job did not run")?.started;
            let late = long + seconds(10)..long + seconds(job_seconds);
            ensure!(runs.iter().any(|run| run.job == "tick" && late.contains(&run.started)), "the scheduler paused");
            workload.report()
        })?;
        Row::new(&format!("{replicas} of {replicas} servers restart during a long run"), &dkron, 1, "gap <= 20 s")
            .at_most(report.longest_gap, seconds(20), "the longest gap")
            .no_run_damaged(&report)
            .finish()?;
    }
    Ok(())
}

/// Restarts a leader that cannot transfer its leadership. As with Dkron Pro, the Raft port requires TLS, and so rejects
/// the wrapper's plain-text `TimeoutNow`. Every job run that starts must still finish and be recorded.
pub fn transfer_rejected() -> Result<()> {
    let dkron = Dkron::with_raft_tls()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "runs-no-transfer", |cluster| {
        let servers = form_with_agent(cluster, 3)?;
        let mut workload = cluster.workload(jobs::short(&Tag::agent()))?;
        let stop = cluster.restart(cluster.leader().context("no leader")?)?;
        cluster.wait_until_settled(&servers, cluster.now(), seconds(120))?;
        Row::new("the leader restarts and cannot transfer leadership", &dkron, 1, "no run damaged; stop <= 20 s")
            .measure("stop", Times(vec![stop.elapsed]))
            .at_most(stop.elapsed, seconds(20), "the stop")
            .no_run_damaged(&workload.report()?)
            .finish()
    })
}

pub fn frozen_leader() -> Result<()> {
    freeze("the leader's dkron is frozen", |leader| leader)
}

pub fn frozen_follower() -> Result<()> {
    freeze("a follower's dkron is frozen", |leader| (leader + 1) % 3)
}

/// Freezes dkron on one server, which `choose` picks from the leader's ordinal. The wrapper must make that server a
/// working Raft voter again.
fn freeze(scenario: &str, choose: fn(Ordinal) -> Ordinal) -> Result<()> {
    let dkron = Dkron::primary()?;
    let recovery_time = Cluster::with(ClusterSpec::new(&dkron, 3), "frozen", |cluster| {
        form_cluster(cluster, 3)?;
        let server = choose(cluster.leader().context("no leader")?);
        cluster.wait_until_ready(server, seconds(30))?;
        let frozen_at = cluster.now();
        cluster.freeze_dkron(server)?;
        pause(seconds(5))?;
        cluster.wait_until_voter(server, frozen_at, seconds(150))
    })?;
    Row::new(scenario, &dkron, 1, "a voter again <= 60 s")
        .measure("voter again after", Times(vec![recovery_time]))
        .at_most(recovery_time, seconds(60), "the recovery")
        .finish()
}
