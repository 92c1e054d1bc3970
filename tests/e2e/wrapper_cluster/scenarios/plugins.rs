//! dkron's plugins die on all servers. Since dkron 4.1, `/health` reports this, and only a restart of dkron brings the
//! plugins back. The wrappers must restart every dkron, one at a time, and every job run that starts must still finish and be
//! recorded.

use std::time::Duration;

use anyhow::Result;
use test_support::report::{Row, Times};
use test_support::skip::NotApplicable;
use test_support::wait::wait_until_with;
use test_support::workload::jobs::{self, Tag};

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::job_runs::form_with_agent;
use super::seconds;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub fn exit_everywhere() -> Result<()> {
    let dkron = Dkron::primary()?;
    let row = Row::new("plugins exit on all servers", &dkron, 1, "all healthy again <= 150 s; leaderless <= 3 s");
    if !dkron.is_v4_1_or_later() {
        return Err(NotApplicable("dkron reports dead plugins only since 4.1").into());
    }
    let mut recovery_times = Times::default();
    let mut leaderless = Times::default();
    let mut most_down = 0;
    let report = Cluster::with(ClusterSpec::new(&dkron, 3), "plugins", |cluster| {
        let servers = form_with_agent(cluster, 3)?;
        // Run the jobs on the agent. A server without plugins cannot run jobs itself, but it still dispatches them.
        let mut workload = cluster.workload(jobs::staggered(&Tag::agent()))?;
        let start = cluster.now();
        servers.iter().try_for_each(|server| cluster.kill_plugins(*server))?;
        wait_until_with("all servers to report their dead plugins", seconds(10), POLL_INTERVAL, || {
            Ok(servers.iter().all(|server| !cluster.is_healthy(*server)).then_some(()))
        })?;
        wait_until_with("all servers to be healthy", seconds(300), POLL_INTERVAL, || {
            most_down = most_down.max(servers.iter().filter(|server| !cluster.is_listening(**server)).count());
            Ok(servers.iter().all(|server| cluster.is_healthy(*server)).then_some(()))
        })?;
        recovery_times.push(cluster.wait_until_settled(&servers, start, seconds(360))?);
        leaderless.push(cluster.leadership_since(start).longest_gap());
        workload.report()
    })?;
    row.measure("all healthy after", &recovery_times)
        .measure("leaderless", &leaderless)
        .at_most(recovery_times.longest(), seconds(150), "the recovery")
        .at_most(leaderless.longest(), seconds(3), "the longest leaderless period")
        .check(most_down <= 1, &format!("{most_down} servers restarted at once"))
        .no_run_damaged(&report)
        .finish()
}
