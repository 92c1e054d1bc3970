//! Rolling restarts that replace one server at a time, with the leader last.

use std::time::Duration;

use anyhow::Result;
use test_support::report::{Row, Times};
use test_support::workload::jobs::{self, Tag};

use crate::cluster::{Cluster, ClusterSpec, DeadAddress, Dkron, Ordinal};
use crate::report::RowExt as _;

use super::{form_cluster, leader_last, repetitions, seconds};

/// The addresses of the old pods refuse connections here. In the other rolls, they drop packets.
pub fn with_a_job_every_second() -> Result<()> {
    let dkron = Dkron::primary()?;
    let count = repetitions(1, 20);
    let spec = ClusterSpec { dead_address: DeadAddress::Refused, ..ClusterSpec::new(&dkron, 3) };
    Cluster::with(spec, "roll", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let mut workload = cluster.workload(vec![jobs::tick("tick", &Tag::server())])?;
        let expected = "1 leader change each; <= 20 s each; no run lost";
        let row = Row::new("rolling restart with a job every second", &dkron, count, expected);
        measure_rolls(row, cluster, &servers, count)?.jobs_undisturbed(&workload.report()?).finish()
    })
}

/// Measures the duration of a rolling restart without jobs, in which a shutdown has nothing to wait for. To compare it
/// with another build of the wrapper, set `DKRON_HA_INIT` to the path of that build.
pub fn idle() -> Result<()> {
    let dkron = Dkron::primary()?;
    let count = repetitions(1, 10);
    Cluster::with(ClusterSpec::new(&dkron, 3), "roll-idle", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let row = Row::new("rolling restart of idle servers", &dkron, count, "1 leader change each; <= 20 s each");
        measure_rolls(row, cluster, &servers, count)?.finish()
    })
}

/// Rolls the cluster `count` times, and adds the checks of the durations and of leadership to `row`.
fn measure_rolls(row: Row, cluster: &Cluster, servers: &[Ordinal], count: usize) -> Result<Row> {
    let mut roll_times = Times::default();
    let mut leaderless = Times::default();
    let mut changes = Vec::new();
    let mut longest_overlap = Duration::ZERO;
    for _ in 0..count {
        let start = cluster.now();
        for server in leader_last(cluster, servers) {
            let deleted_at = cluster.now();
            cluster.restart(server)?;
            cluster.wait_until_voter(server, deleted_at, seconds(120))?;
        }
        roll_times.push(cluster.since(start));
        let leadership = cluster.leadership_since(start);
        cluster.note(&format!("rolled: {leadership:?}"));
        leaderless.push(leadership.leaderless());
        changes.push(leadership.changes);
        longest_overlap = longest_overlap.max(leadership.longest_overlap);
    }
    Ok(row
        .measure("roll", &roll_times)
        .measure("leader changes", format_range(&changes))
        .measure("leaderless", &leaderless)
        .at_most(roll_times.longest(), seconds(20), "the longest roll")
        .check(changes.iter().all(|changes| *changes == 1), &format!("leader changes in each roll: {changes:?}"))
        // This is a safety property, so it also applies when time limits do not.
        .check(longest_overlap <= seconds(1), &format!("two servers claimed leadership for {longest_overlap:.1?}")))
}

fn format_range(numbers: &[usize]) -> String {
    match (numbers.iter().min(), numbers.iter().max()) {
        (Some(min), Some(max)) if min == max => min.to_string(),
        (Some(min), Some(max)) => format!("{min} to {max}"),
        _ => "-".to_owned(),
    }
}
