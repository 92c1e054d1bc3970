//! The plugins of dkron exit: since 4.1 its `/health` says so, and only a restart brings them back.

use std::time::Duration;

use anyhow::Result;

use crate::cluster::{Cluster, Dkron, Plan, wait_until};
use crate::figures::{Row, Times};

use crate::workload::jobs::{self, Tag};

use super::job_runs::form_with_agent;
use super::seconds;

/// Between two looks.
const LOOKS: Duration = Duration::from_millis(200);

pub fn exit_everywhere() -> Result<()> {
    let dkron = Dkron::main()?;
    let row = Row::new("plugins exit on all servers", &dkron, 1, "all well again <= 150 s; leaderless <= 3 s");
    if !dkron.retries() {
        return row.shows("not tried:", "dkron tells of it since 4.1").finish();
    }
    let (mut well, mut leaderless) = (Times::default(), Times::default());
    let report = Cluster::with(Plan::of(&dkron, 3), "plugins", |cluster| {
        let all = form_with_agent(cluster, 3)?;
        // A server without plugins cannot run jobs, but it still dispatches them to the agent.
        let mut workload = cluster.workload(jobs::staggered(&Tag::agent()))?;
        let from = cluster.now();
        all.iter().try_for_each(|one| cluster.kill_plugins(*one))?;
        wait_until("dkron to tell of it", seconds(10), LOOKS, || {
            Ok(all.iter().all(|one| !cluster.is_healthy(*one)).then_some(()))
        })?;
        wait_until("all servers to be well", seconds(300), LOOKS, || {
            Ok(all.iter().all(|one| cluster.is_healthy(*one)).then_some(()))
        })?;
        well.push(cluster.settled(&all, from, seconds(60))?);
        leaderless.push(cluster.story_since(from).longest_gap());
        workload.report()
    })?;
    row.shows("all well after", &well)
        .shows("leaderless", &leaderless)
        .at_most(well.longest(), seconds(150), "the cure")
        .at_most(leaderless.longest(), seconds(3), "a time without a leader")
        .no_run_damaged(&report)
        .finish()
}
