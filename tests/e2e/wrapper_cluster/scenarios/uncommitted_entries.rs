//! A leader fails with entries that it could not commit, and the others go on changing jobs. Later the wrapper has to
//! edit that server's Raft configuration. Every server must end with exactly the acknowledged jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::report::{Row, Times};
use test_support::wait::wait_until;

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

const TIMEOUT: Duration = seconds(240);
const OLD_LEADER: Ordinal = 1;
const ACKNOWLEDGED: [&str; 2] = ["invoices", "payroll"];

pub fn with_new_addresses() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let mut times = Times::default();
    let restart = |first, later| {
        Cluster::with(ClusterSpec::new(&dkron, 3), "new-addresses", |cluster| {
            stop_with_different_logs(cluster, 3)?;
            restart_and_compare(cluster, first, later)
        })
    };
    times.push(restart(&[0, 1], &[2])?);
    for _ in 0..runs {
        times.push(restart(&[0, 1, 2], &[])?);
    }
    Row::new("uncommitted entries, and a full restart with new addresses", &dkron, runs, "same jobs; ready <= 30 s")
        .measure("ready after", &times)
        .at_most(times.longest(), seconds(30), "the restart")
        .finish()
}

pub fn with_a_scale_down() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 3);
    for _ in 0..runs {
        Cluster::with(ClusterSpec::new(&dkron, 4), "uncommitted-scale", |cluster| {
            stop_with_different_logs(cluster, 4)?;
            restart_and_compare(cluster, &[0, 1, 2], &[])
        })?;
    }
    Row::new("uncommitted entries, and scaling from 4 to 0 to 3", &dkron, runs, "same jobs").finish()
}

pub fn with_dkron_3() -> Result<()> {
    let dkron = Dkron::v3()?;
    let runs = repetitions(1, 3);
    for _ in 0..runs {
        Cluster::with(ClusterSpec::new(&dkron, 3), "uncommitted-v3", |cluster| {
            stop_with_different_logs(cluster, 3)?;
            restart_and_compare(cluster, &[0, 1, 2], &[])
        })?;
    }
    Row::new("uncommitted entries, and a full restart", &dkron, runs, "same jobs").finish()
}

fn stop_with_different_logs(cluster: &Cluster, replicas: u32) -> Result<()> {
    let mut others = form_cluster(cluster, replicas)?;
    cluster.create_idle_job("retired")?;
    wait_until_all_are_ready(cluster, &others)?;
    others.retain(|server| *server != OLD_LEADER);
    // A leader that is cut off steps down within half a second, which a busy machine can miss.
    wait_until("the leader to have uncommitted entries", TIMEOUT, || {
        cluster.make_leader(OLD_LEADER)?;
        let directions = others.iter().flat_map(|other| [(*other, OLD_LEADER), (OLD_LEADER, *other)]);
        let _blocks = directions.map(|(from, to)| cluster.block_raft(from, to)).collect::<Result<Vec<_>>>()?;
        let before = cluster.last_log_index(OLD_LEADER)?;
        in_parallel(&(0..20).collect::<Vec<_>>(), &[], |number| {
            let job = json!({"name": format!("refused-{number}"), "schedule": "@manually", "executor": "shell"});
            ensure!(cluster.call_api(OLD_LEADER, "POST", "/v1/jobs", Some(&job)).is_err(), "saved without a quorum");
            Ok(())
        })?;
        wait_until("another leader", TIMEOUT, || Ok(cluster.leader().filter(|leader| *leader != OLD_LEADER)))?;
        (cluster.last_log_index(OLD_LEADER)? > before + 1).then(|| cluster.kill(OLD_LEADER)).transpose()
    })?;
    for job in ACKNOWLEDGED {
        wait_until("the others to save a job", TIMEOUT, || Ok(cluster.create_idle_job(job).ok()))?;
    }
    cluster.delete_job("retired")?;
    wait_until_all_are_ready(cluster, &others)?;
    cluster.set_replicas(0);
    in_parallel(&others, &[], |server| cluster.delete(server)).map(drop)
}

/// Returns how long the servers needed to become ready. The `later` servers start once there is a leader.
fn restart_and_compare(cluster: &Cluster, first: &[Ordinal], later: &[Ordinal]) -> Result<Duration> {
    let servers = &[first, later].concat();
    let start = cluster.now();
    cluster.set_replicas(servers.len().try_into()?);
    in_parallel(first, &[], |server| cluster.start(server))?;
    cluster.wait_for_leader(start, TIMEOUT)?;
    in_parallel(later, &[], |server| cluster.start(server))?;
    cluster.wait_until_settled(servers, start, TIMEOUT)?;
    wait_until_all_are_ready(cluster, servers)?;
    let elapsed = cluster.since(start);
    let edits = cluster.count_in_log(OLD_LEADER, "replaced the outdated addresses")?;
    ensure!(edits > 0, "the old leader has kept its configuration");
    let expected = BTreeSet::from(ACKNOWLEDGED.map(str::to_owned));
    for server in servers {
        cluster.wait_for_jobs(*server, &expected, seconds(20))?;
        ensure!(cluster.moved_raft_dirs(*server)?.is_empty(), "server {server} had to discard its Raft state");
    }
    Ok(elapsed)
}

fn wait_until_all_are_ready(cluster: &Cluster, servers: &[Ordinal]) -> Result<()> {
    servers.iter().try_for_each(|server| cluster.wait_until_ready(*server, TIMEOUT).map(drop))
}
