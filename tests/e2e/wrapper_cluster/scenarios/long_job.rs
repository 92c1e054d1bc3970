//! The leader stops while a long job is running on it. The job must finish and be recorded.

use anyhow::{Context, Result};
use test_support::report::{Row, Times};
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

pub fn on_the_leader() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 5);
    let job_seconds = repetitions(6, 30);
    let mut stop_times = Times::default();
    let mut leaderless = Times::default();
    let mut finished = 0;
    Cluster::with(ClusterSpec::new(&dkron, 3), "long-job", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for run in 0..runs {
            let leader = cluster.leader().context("no leader")?;
            let name = format!("long-{run}");
            cluster.run_on_server(leader, &name, &format!("sleep {job_seconds}"))?;
            pause(seconds(3))?;
            let start = cluster.now();
            stop_times.push(cluster.restart(leader)?.elapsed);
            cluster.wait_until_settled(&servers, start, seconds(120))?;
            leaderless.push(cluster.leadership_since(start).leaderless());
            finished += usize::from(cluster.is_recorded_as_success(&name)?);
        }
        Ok(())
    })?;
    Row::new("long job on the leader while it stops", &dkron, runs, "recorded as finished")
        .measure("recorded as finished", format!("{finished} of {runs}"))
        .measure("job", format!("{job_seconds} s"))
        .measure("stop", &stop_times)
        .measure("leaderless", &leaderless)
        .check(finished == runs, "a job was not recorded as finished")
        .finish()
}
