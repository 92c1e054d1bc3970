//! All servers stop at once, and return with new addresses. The cluster must elect a leader without manual help.

use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use test_support::report::{Row, Times};
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

/// How the servers stop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outage {
    /// The StatefulSet is scaled to zero and back up.
    Scaled,
    /// All pods are deleted, and each is replaced as soon as it has stopped.
    Deleted,
    /// All pods are killed, as in a power failure.
    Killed,
    /// The StatefulSet is scaled to zero, loses one disk, and is scaled back up.
    OneDiskLost,
}

pub fn scaled() -> Result<()> {
    restart_all("all servers at once: scaled to 0 and back", &Dkron::primary()?, Outage::Scaled)
}

pub fn deleted() -> Result<()> {
    restart_all("all servers at once: all pods deleted", &Dkron::primary()?, Outage::Deleted)
}

pub fn killed() -> Result<()> {
    restart_all("all servers at once: all killed", &Dkron::primary()?, Outage::Killed)
}

pub fn scaled_v3() -> Result<()> {
    restart_all("all servers at once: scaled to 0 and back", &Dkron::v3()?, Outage::Scaled)
}

pub fn deleted_v3() -> Result<()> {
    restart_all("all servers at once: all pods deleted", &Dkron::v3()?, Outage::Deleted)
}

pub fn scaled_with_one_disk_lost() -> Result<()> {
    restart_all("all servers at once: scaled to 0 and back, one disk lost", &Dkron::primary()?, Outage::OneDiskLost)
}

pub fn scaled_with_one_disk_lost_v3() -> Result<()> {
    restart_all("all servers at once: scaled to 0 and back, one disk lost", &Dkron::v3()?, Outage::OneDiskLost)
}

pub fn deleted_with_a_job_every_second() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(3, 60);
    let mut times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "all-at-once-busy", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        cluster.create_tick_job()?;
        for run in 0..runs {
            // The kubelets do not signal the pods at the same moment.
            let mut rng = Rng::with_seed(run as u64);
            let mut delay = |limit| Duration::from_millis(rng.u64(..limit));
            pause(seconds(1) + delay(1000))?;
            let start = cluster.now();
            in_parallel(&servers, &[delay(900), delay(900), delay(900)], |server| cluster.restart(server))?;
            servers.iter().try_for_each(|server| cluster.wait_until_ready(*server, seconds(120)).map(drop))?;
            cluster.note(&format!("all servers are ready after {:.1?}", cluster.since(start)));
            times.push(cluster.since(start));
        }
        Ok(())
    })?;
    Row::new("all servers at once: all pods deleted, a job every second", &dkron, runs, "all ready <= 15 s later")
        .measure("ready after", &times)
        .at_most(times.longest(), seconds(15), "the restart")
        .finish()
}

/// The containers start 4 s before Kubernetes publishes the addresses of their pods.
pub fn addresses_published_late() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let mut election_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "late-addresses", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for _ in 0..runs {
            cluster.set_replicas(0);
            in_parallel(&servers, &[], |server| cluster.delete(server).map(drop))?;
            cluster.hide_addresses(true)?;
            cluster.set_replicas(3);
            let start = cluster.now();
            in_parallel(&servers, &[], |server| cluster.start(server))?;
            pause(seconds(4))?;
            cluster.hide_addresses(false)?;
            election_times.push(cluster.wait_for_leader(start, seconds(120))?);
            cluster.wait_until_settled(&servers, start, seconds(120))?;
        }
        Ok(())
    })?;
    Row::new("all servers at once: addresses published 4 s late", &dkron, runs, "leader <= 10 s after the start")
        .measure("leader after", &election_times)
        .at_most(election_times.longest(), seconds(10), "electing a leader")
        .finish()
}

fn restart_all(scenario: &str, dkron: &Dkron, outage: Outage) -> Result<()> {
    let runs = repetitions(1, 10);
    let mut election_times = Times::default();
    let mut settle_times = Times::default();
    let mut stop_times = Times::default();
    Cluster::with(ClusterSpec::new(dkron, 3), "all-at-once", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for run in 0..runs {
            let (stop_time, start) = stop_and_start_all(cluster, outage, &servers, run as u64)?;
            stop_times.push(stop_time);
            election_times.push(cluster.wait_for_leader(start, seconds(120))?);
            settle_times.push(cluster.wait_until_settled(&servers, start, seconds(120))?);
        }
        Ok(())
    })?;
    let disks = if outage == Outage::OneDiskLost { "two disks of three kept" } else { "disks kept" };
    Row::new(scenario, dkron, runs, &format!("new addresses, {disks}: leader <= 10 s"))
        .measure("leader after", &election_times)
        .measure("all voters after", &settle_times)
        .measure("longest stop", &stop_times)
        .at_most(election_times.longest(), seconds(10), "electing a leader")
        // Every server must stop promptly. When all of them stop, there is no quorum to preserve and no reason to delay
        // a shutdown.
        .at_most(stop_times.longest(), seconds(30), "the slowest stop")
        .check(stop_times.longest() < seconds(120), "a server waited for much of its grace period")
        .finish()
}

/// Stops and starts all servers. Returns the duration of the slowest stop, and the time at which the new pods were
/// started.
fn stop_and_start_all(
    cluster: &Cluster,
    outage: Outage,
    servers: &[Ordinal],
    run: u64,
) -> Result<(Duration, Duration)> {
    let started = cluster.now();
    match outage {
        Outage::Deleted => {
            let stops = in_parallel(servers, &[], |server| cluster.restart(server))?;
            return Ok((stops.iter().map(|result| result.elapsed).max().unwrap_or_default(), cluster.now()));
        }
        Outage::Scaled | Outage::OneDiskLost => {
            cluster.set_replicas(0);
            in_parallel(servers, &[], |server| cluster.delete(server).map(drop))?;
        }
        Outage::Killed => drop(in_parallel(servers, &[], |server| cluster.kill(server))?),
    }
    let stop_time = cluster.since(started);
    if outage == Outage::OneDiskLost {
        cluster.lose_disk(servers[0])?;
    }
    pause(seconds(2))?;
    let start = cluster.now();
    cluster.set_replicas(3);
    cluster.start_all(Duration::ZERO, &mut Rng::with_seed(run))?;
    Ok((stop_time, start))
}
