//! One of three servers never starts. The other two must not bootstrap a new cluster, and must keep logging which peer
//! is missing. If the cluster already exists, those two servers must be able to bring it back up without the third.

use std::time::Duration;

use anyhow::{Context, Result};
use test_support::report::{Row, Times};
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron, in_parallel, pod_name};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

/// How often a waiting wrapper logs the peers that it is waiting for.
const WAIT_LOG_INTERVAL: Duration = seconds(10);

pub fn never_starts() -> Result<()> {
    let dkron = Dkron::primary()?;
    let observation_time = seconds(repetitions(25, 120) as u64);
    let longest_silence = Cluster::with(ClusterSpec::new(&dkron, 3), "missing-peer", |cluster| {
        in_parallel(&[0, 1], &[], |server| cluster.start(server))?;
        pause(observation_time)?;
        anyhow::ensure!(!cluster.has_had_a_leader(), "a leader was elected without the third server");
        let [first, second] = [0, 1].map(|server| cluster.longest_silence(server, &pod_name(2)));
        Ok(first?.max(second?))
    })?;
    let mut election_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "missing-later", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        in_parallel(&servers, &[], |server| cluster.delete(server))?;
        pause(seconds(2))?;
        let start = cluster.now();
        in_parallel(&[0, 1], &[], |server| cluster.start(server))?;
        election_times.push(cluster.wait_for_leader(start, seconds(120))?);
        cluster.leader().map(drop).context("no leader")
    })?;
    let expected = "no bootstrap, clear message every 10 s; an existing quorum restarts without it";
    Row::new("INITIAL_CLUSTER_SIZE=3, one peer never starts", &dkron, 1, expected)
        .measure("no bootstrap in", format!("{} s", observation_time.as_secs()))
        .measure("longest time without a message", format!("{:.1} s", longest_silence.as_secs_f64()))
        .measure("two of three restarted: leader after", &election_times)
        .check(
            longest_silence <= WAIT_LOG_INTERVAL + seconds(2),
            "a waiting server did not log the missing peer every 10 s",
        )
        .at_most(election_times.longest(), seconds(10), "restarting two of three servers")
        .finish()
}
