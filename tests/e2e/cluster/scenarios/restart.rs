//! Deletes a follower's pod and then the leader's. Each must rejoin the cluster as a voter at its new IP address.

use anyhow::Result;
use test_support::report::{Row, Times};

use crate::cluster::Cluster;
use crate::leader_watcher::LeaderWatcher;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{repetitions, seconds, start_with_agents};

/// After a graceful deletion, the server must be back within 15 s, and the leader Service must be unavailable for at
/// most 3 s. The servers run no jobs, because a busy server also waits for its runs before it stops.
pub fn recovers_from_pod_deletion(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster, "restart")?;
    let stats = replace_follower_and_leader(&servers, &[], repetitions(1, 10))?;
    let expected = "a ready voter again <= 15 s; the leader Service is unavailable <= 3 s; one leader change";
    stats
        .add_to(Row::new(cluster, "`kubectl delete pod` of a follower and of the leader", expected))
        .at_most(stats.follower_recovery.longest(), seconds(15), "replacing the follower")
        .at_most(stats.leader_recovery.longest(), seconds(15), "replacing the leader")
        .at_most(stats.leader_gaps.longest(), seconds(3), "the longest gap between responses from a leader")
        .check(stats.leader_changes.iter().all(|changes| *changes == 1), "the leader did not change exactly once")
        .finish()
}

/// `kubectl delete pod --force` kills dkron after 2 s, so the other servers have to detect by themselves that it is
/// gone. The deleted server must be back within 75 s, and no job run may be duplicated.
pub fn recovers_from_forced_deletion(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster, "restart")?;
    let mut workload = servers.start_short_workload()?;
    let stats = replace_follower_and_leader(&servers, &["--force", "--grace-period=0"], repetitions(1, 5))?;
    let expected = "a ready voter again <= 75 s";
    stats
        .add_to(Row::new(cluster, "`kubectl delete pod --force` of a follower and of the leader", expected))
        .at_most(stats.follower_recovery.longest(), seconds(75), "replacing the follower")
        .at_most(stats.leader_recovery.longest(), seconds(75), "replacing the leader")
        .at_most(stats.leader_gaps.longest(), seconds(15), "the longest gap between responses from a leader")
        .no_run_duplicated(&workload.report()?)
        .finish()
}

/// The measurements from repeatedly deleting server pods. Each round deletes a follower and then the leader.
#[derive(Default)]
struct RestartStats {
    follower_recovery: Times,
    leader_recovery: Times,
    /// The longest time without a response from a leader, for each round of deleting a follower and the leader.
    leader_gaps: Times,
    /// How often the leader changed, for each round of deleting a follower and the leader.
    leader_changes: Vec<usize>,
}

impl RestartStats {
    fn add_to(&self, row: Row) -> Row {
        row.measure("follower back after", &self.follower_recovery)
            .measure("leader back after", &self.leader_recovery)
            .measure("longest leader gap", &self.leader_gaps)
            .measure("leader changes", format!("{:?}", self.leader_changes))
    }
}

fn replace_follower_and_leader(servers: &Servers<'_>, delete_flags: &[&str], rounds: usize) -> Result<RestartStats> {
    let mut total = RestartStats::default();
    for _ in 0..rounds {
        let watcher = LeaderWatcher::via_service(servers)?;
        total.follower_recovery.push(servers.replace(&servers.follower()?, delete_flags, seconds(150))?);
        total.leader_recovery.push(servers.replace(&servers.leader()?, delete_flags, seconds(150))?);
        let round = watcher.finish()?;
        total.leader_gaps.push(round.longest_gap);
        total.leader_changes.push(round.leader_changes());
    }
    Ok(total)
}
