//! The StatefulSet is scaled. The Raft configuration must follow, and the cluster must keep a leader.

use std::time::Duration;

use anyhow::Result;
use test_support::report::{Row, Times};

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

pub fn three_to_one() -> Result<()> {
    scale_down("scale 3 to 1, both stop at once", 3, 1, repetitions(1, 6))
}

pub fn five_to_two() -> Result<()> {
    scale_down("scale 5 to 2, all three stop at once", 5, 2, repetitions(1, 4))
}

fn scale_down(scenario: &str, from_size: u32, to_size: u32, runs: usize) -> Result<()> {
    let dkron = Dkron::primary()?;
    let mut leaderless = Times::default();
    let mut settle_times = Times::default();
    let remaining: Vec<Ordinal> = (0..to_size).collect();
    let removed: Vec<Ordinal> = (to_size..from_size).collect();
    for _ in 0..runs {
        Cluster::with(ClusterSpec::new(&dkron, from_size), "scale-down", |cluster| {
            form_cluster(cluster, from_size)?;
            let start = cluster.now();
            cluster.set_replicas(to_size);
            in_parallel(&removed, &[], |server| cluster.delete(server))?;
            settle_times.push(cluster.wait_until_settled(&remaining, start, seconds(120))?);
            leaderless.push(cluster.leadership_since(start).longest_gap());
            Ok(())
        })?;
    }
    Row::new(scenario, &dkron, runs, "a leader again <= 3 s")
        .measure("leaderless", &leaderless)
        .measure("Raft configuration matches replicas after", &settle_times)
        .at_most(leaderless.longest(), seconds(3), "the longest leaderless period")
        .finish()
}

pub fn up_and_down() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 5);
    let mut scale_up_times = Times::default();
    let mut scale_down_times = Times::default();
    let mut leaderless = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "scale-up-down", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for _ in 0..runs {
            scale_up_times.push(scale_up_to_five(cluster)?);
            let start = cluster.now();
            cluster.set_replicas(3);
            in_parallel(&[3, 4], &[], |server| cluster.delete(server))?;
            scale_down_times.push(cluster.wait_until_settled(&servers, start, seconds(120))?);
            leaderless.push(cluster.leadership_since(start).longest_gap());
        }
        Ok(())
    })?;
    Row::new("scale 3 to 5 to 3", &dkron, runs, "Raft configuration matches replicas <= 10 s")
        .measure("3 to 5", &scale_up_times)
        .measure("5 to 3", &scale_down_times)
        .measure("leaderless", &leaderless)
        .at_most(scale_up_times.longest(), seconds(10), "scaling up")
        .at_most(scale_down_times.longest(), seconds(10), "scaling down")
        .finish()
}

pub fn down_by_killing() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 5);
    let mut scale_down_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "scale-kill", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for _ in 0..runs {
            scale_up_to_five(cluster)?;
            let start = cluster.now();
            cluster.set_replicas(3);
            in_parallel(&[3, 4], &[], |server| cluster.kill(server))?;
            scale_down_times.push(cluster.wait_until_settled(&servers, start, seconds(150))?);
        }
        Ok(())
    })?;
    Row::new("scale 5 to 3 by killing two servers", &dkron, runs, "Raft configuration matches replicas <= 40 s")
        .measure("after", &scale_down_times)
        .at_most(scale_down_times.longest(), seconds(40), "scaling down")
        .finish()
}

/// Scales from three servers to five, and returns the time until all five are voters.
fn scale_up_to_five(cluster: &Cluster) -> Result<Duration> {
    let start = cluster.now();
    cluster.set_replicas(5);
    in_parallel(&[3, 4], &[], |server| cluster.start(server))?;
    cluster.wait_until_settled(&[0, 1, 2, 3, 4], start, seconds(150))
}
