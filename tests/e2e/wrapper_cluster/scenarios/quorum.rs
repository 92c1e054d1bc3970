//! A server is deleted while another is down. The deleted server must delay its shutdown until the cluster has a quorum
//! without it.

use std::time::Duration;

use anyhow::{Context, Result};
use test_support::report::{Row, Times};
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel};
use crate::report::RowExt as _;

use super::{form_cluster, leader_last, repetitions, seconds};

const RECOVERY_TIMEOUT: Duration = seconds(300);

pub fn roll_while_one_is_down() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 4);
    let mut leaderless = Times::default();
    let mut stop_times = Times::default();
    let mut settle_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "one-down", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for run in 0..runs {
            let order = leader_last(cluster, &servers);
            let down = order[0];
            // Choose the server to restart while one follower is down. The repetitions alternate between the other
            // follower and the leader.
            let rolled = order[1 + run % 2];
            cluster.kill(down)?;
            pause(seconds(3))?;
            let start = cluster.now();
            // Restart one server, and start the server that was killed 10 s after that restart begins.
            let pair: [Ordinal; 2] = [rolled, down];
            let stops = in_parallel(&pair, &[Duration::ZERO, seconds(10)], |server| {
                if server == down { cluster.start(down).map(|()| None) } else { cluster.restart(server).map(Some) }
            })?;
            stop_times.push(stops.into_iter().flatten().next().context("the restart returned no result")?.elapsed);
            settle_times.push(cluster.wait_until_settled(&servers, start, RECOVERY_TIMEOUT)?);
            leaderless.push(cluster.leadership_since(start).longest_gap());
        }
        Ok(())
    })?;
    Row::new("roll while one server is down", &dkron, runs, "leaderless <= 3 s during the grace period")
        .measure("leaderless", &leaderless)
        .measure("shutdown delayed for", &stop_times)
        .measure("all voters after", &settle_times)
        .check(stop_times.within(seconds(9)) == 0, "a server stopped before the missing one was started")
        .at_most(leaderless.longest(), seconds(3), "the longest leaderless period")
        .finish()
}

pub fn two_stopped_half_a_second_apart() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 6);
    let mut leaderless = Times::default();
    let mut settle_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "two-stopped", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for run in 0..runs {
            let order = leader_last(cluster, &servers);
            let pair = match run % 3 {
                0 => [order[0], order[2]],
                1 => [order[2], order[1]],
                _ => [order[0], order[1]],
            };
            let start = cluster.now();
            let exits = in_parallel(&pair, &[Duration::ZERO, Duration::from_millis(500)], |server| {
                cluster.delete(server)?;
                let exited_at = cluster.now();
                cluster.recreate(server).map(|()| exited_at)
            })?;
            anyhow::ensure!(
                exits[0].abs_diff(exits[1]) >= seconds(2),
                "a server stopped before the other was replaced"
            );
            settle_times.push(cluster.wait_until_settled(&servers, start, RECOVERY_TIMEOUT)?);
            leaderless.push(cluster.leadership_since(start).longest_gap());
        }
        Ok(())
    })?;
    Row::new("two of three stopped 0.5 s apart", &dkron, runs, "leaderless <= 3 s during the grace period")
        .measure("leaderless", &leaderless)
        .measure("all voters after", &settle_times)
        .at_most(leaderless.longest(), seconds(3), "the longest leaderless period")
        .finish()
}
