//! Rolling restarts that replace one server at a time, with the leader last.

use std::time::Duration;

use anyhow::Result;
use test_support::pod_client::jobs::{Executions, Ticks};
use test_support::report::{Row, Times};
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, DeadAddress, Dkron, Ordinal};
use crate::report::RowExt as _;

use super::{form_cluster, leader_last, repetitions, seconds};

const JOB: &str = "tick";

pub fn with_a_job_every_second() -> Result<()> {
    roll_with_job("rolling restart with a job every second", DeadAddress::Blackhole, repetitions(1, 20))
}

pub fn with_old_addresses_refused() -> Result<()> {
    roll_with_job(
        "rolling restart with a job every second, old addresses refuse connections",
        DeadAddress::Refused,
        repetitions(1, 3),
    )
}

/// Measures the duration of a rolling restart without jobs, in which a shutdown has nothing to wait for. To compare it
/// with another build of the wrapper, set `DKRON_HA_INIT` to the path of that build.
pub fn idle() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let mut roll_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "roll-idle", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for _ in 0..runs {
            let start = cluster.now();
            roll(cluster, &servers, || Ok(()))?;
            roll_times.push(cluster.since(start));
        }
        Ok(())
    })?;
    Row::new("rolling restart of idle servers", &dkron, runs, "<= 20 s each")
        .measure("roll", &roll_times)
        .at_most(roll_times.longest(), seconds(20), "the longest roll")
        .finish()
}

fn roll(cluster: &Cluster, servers: &[Ordinal], mut after_each: impl FnMut() -> Result<()>) -> Result<()> {
    for server in leader_last(cluster, servers) {
        let deleted_at = cluster.now();
        cluster.restart(server)?;
        cluster.wait_until_voter(server, deleted_at, seconds(120))?;
        after_each()?;
    }
    Ok(())
}

/// Rolls the cluster while a job runs every second, and counts leader changes and missed or duplicated runs ("ticks").
fn roll_with_job(scenario: &str, dead_address: DeadAddress, runs: usize) -> Result<()> {
    let dkron = Dkron::primary()?;
    let mut roll_times = Times::default();
    let mut leaderless = Times::default();
    let mut changes = Vec::new();
    let mut longest_overlap = Duration::ZERO;
    let mut executions = Executions::new();
    Cluster::with(ClusterSpec { dead_address, ..ClusterSpec::new(&dkron, 3) }, "roll", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        cluster.create_job_every_second(JOB)?;
        pause(seconds(3))?;
        for _ in 0..runs {
            let start = cluster.now();
            roll(cluster, &servers, || cluster.executions(JOB, &mut executions))?;
            roll_times.push(cluster.since(start));
            let leadership = cluster.leadership_since(start);
            cluster.note(&format!("rolled: {leadership:?}"));
            leaderless.push(leadership.leaderless());
            changes.push(leadership.changes);
            longest_overlap = longest_overlap.max(leadership.longest_overlap);
        }
        pause(seconds(2))?;
        cluster.executions(JOB, &mut executions)
    })?;
    let ticks = Ticks::count(&executions)?;
    // Allow more missed job runs with dkron versions older than 4.1. If a job is sent to a server that is not ready
    // yet, dkron 4.0 loses the run, whereas 4.1 retries it.
    let max_missed_percent = if dkron.is_v4_1_or_later() { 1 } else { 3 };
    let expected = "1 leader change each; <= 20 s each; at most 3 in 100 ticks missed (v4.1: 1); none run twice";
    Row::new(scenario, &dkron, runs, expected)
        .measure("roll", &roll_times)
        .measure("leader changes", format_range(&changes))
        .measure("leaderless", &leaderless)
        .measure("ticks missed", format!("{} of {}", ticks.missed, ticks.expected))
        .measure("run twice", ticks.duplicated)
        .at_most(roll_times.longest(), seconds(20), "the longest roll")
        .check(changes.iter().all(|changes| *changes == 1), &format!("leader changes in each roll: {changes:?}"))
        .at_most(longest_overlap, seconds(1), "the time in which two servers claimed leadership")
        .check(ticks.missed_at_most(max_missed_percent), "too many ticks were missed")
        .check(ticks.duplicated == 0, "a tick was run twice")
        .finish()
}

fn format_range(numbers: &[usize]) -> String {
    match (numbers.iter().min(), numbers.iter().max()) {
        (Some(min), Some(max)) if min == max => min.to_string(),
        (Some(min), Some(max)) => format!("{min} to {max}"),
        _ => "-".to_owned(),
    }
}
