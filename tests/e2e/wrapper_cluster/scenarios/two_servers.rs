//! One of two servers restarts. The other is not a majority by itself, but the cluster must quickly have a leader
//! again.

use std::time::Duration;

use anyhow::{Context, Result};
use test_support::report::{Row, Times};

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

pub fn restart_follower_and_leader() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let mut follower_gaps = Times::default();
    let mut leader_gaps = Times::default();
    let mut recovery_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 2), "two-servers", |cluster| {
        let servers = form_cluster(cluster, 2)?;
        for run in 0..runs * 2 {
            let leader = cluster.leader().context("no leader")?;
            let server = if run % 2 == 0 { 1 - leader } else { leader };
            let start = cluster.now();
            cluster.delete(server)?;
            if server != leader {
                // The survivor must lead by itself. A transfer of leadership, however, may fail on a busy machine.
                cluster.wait_until_settled(&[leader], start, seconds(120))?;
            }
            cluster.recreate(server)?;
            recovery_times.push(cluster.wait_until_settled(&servers, start, seconds(120))?);
            let longest = cluster.leadership_since(start).longest_gap();
            if run % 2 == 0 { follower_gaps.push(longest) } else { leader_gaps.push(longest) }
        }
        Ok(())
    })?;
    let longest: Duration = follower_gaps.longest().max(leader_gaps.longest());
    Row::new("two servers, follower and leader restart", &dkron, runs, "a leader again <= 3 s")
        .measure("leaderless, follower restarts", &follower_gaps)
        .measure("leader restarts", &leader_gaps)
        .measure("both voters after", &recovery_times)
        .at_most(longest, seconds(3), "the longest leaderless period")
        .finish()
}
