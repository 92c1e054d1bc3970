//! A server is killed with SIGKILL. The repetitions of a scenario alternate between killing a follower and killing the
//! leader.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::report::{Row, Times};
use test_support::wait::{pause, wait_until};

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, leader_last, repetitions, seconds};

pub fn with_the_same_address() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(4, 12);
    let mut recovery_times = Times::default();
    let mut leaderless = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "kill-same", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for run in 0..runs {
            let order = leader_last(cluster, &servers);
            let server = if run % 2 == 0 { order[0] } else { order[2] };
            let start = cluster.now();
            // Two repetitions kill the whole container, and the next two kill only dkron.
            if run % 4 < 2 {
                cluster.kill_container(server)?;
            } else {
                cluster.kill_dkron(server)?;
            }
            // Pause before waiting for the recovery, because the cluster still looks healthy until the other servers
            // notice the failure.
            pause(Duration::from_millis(300))?;
            recovery_times.push(cluster.wait_until_settled(&servers, start, seconds(120))?);
            leaderless.push(cluster.leadership_since(start).longest_gap());
            pause(seconds(2))?;
        }
        Ok(())
    })?;
    Row::new("SIGKILL, same address", &dkron, runs, "recovered <= 3 s")
        .measure("all are voters and know the leader after", &recovery_times)
        .measure("leaderless", &leaderless)
        .at_most(recovery_times.longest(), seconds(3), "the slowest recovery")
        .finish()
}

pub fn with_a_new_address() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 6);
    let mut recovery_times = Times::default();
    let mut leaderless = Times::default();
    let mut zombies = 0;
    Cluster::with(ClusterSpec::new(&dkron, 3), "kill-new", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for run in 0..runs {
            let order = leader_last(cluster, &servers);
            let server = if run % 2 == 0 { order[0] } else { order[2] };
            let start = cluster.now();
            cluster.force_delete(server)?;
            recovery_times.push(cluster.wait_until_settled(&servers, start, seconds(240))?);
            leaderless.push(cluster.leadership_since(start).longest_gap());
            // Check for zombies: dkron processes that keep running after a name conflict has shut down their Serf. Give
            // Serf time to detect such a process, and then compare Serf's alive members with the running pods.
            pause(seconds(5))?;
            let alive = cluster.alive_members().context("listing the Serf members")?;
            zombies += usize::from(alive != cluster.running_members());
        }
        Ok(())
    })?;
    Row::new("SIGKILL, replaced immediately at a new address", &dkron, runs, "recovered <= 75 s; no zombie left")
        .measure("voter again", &recovery_times)
        .measure("leaderless", &leaderless)
        .measure("zombies", zombies)
        .at_most(recovery_times.longest(), seconds(75), "the slowest recovery")
        .check(zombies == 0, "the live Serf members differ from the running pods")
        .finish()
}

/// The follower of two servers returns at a new address. The survivor has the longer log, and is running a job.
pub fn of_a_needed_voter() -> Result<()> {
    let dkron = Dkron::primary()?;
    let mut recovery_times = Times::default();
    // Serf suspects the follower after the first absence, and has declared it dead after the second.
    let absences = [seconds(3), seconds(10)];
    Cluster::with(ClusterSpec::new(&dkron, 2), "kill-needed", |cluster| {
        let servers = form_cluster(cluster, 2)?;
        for absence in absences {
            let survivor = cluster.leader().context("no leader")?;
            let (name, mark) = (format!("long-{}", absence.as_secs()), cluster.job_file(survivor));
            let command = format!("touch '{0}'; while [ -e '{0}' ]; do sleep 0.2; done", mark.display());
            cluster.run_on_server(survivor, &name, &command)?;
            // dkron 4.0 exits if it loses the quorum while it stores an execution.
            wait_until("the job to start", seconds(60), || {
                Ok((mark.exists() && cluster.has_execution(&name)?).then_some(()))
            })?;
            cluster.kill(1 - survivor)?;
            // This write cannot be committed, but lengthens the survivor's log.
            let job = json!({"name": "uncommitted", "schedule": "@manually", "executor": "shell"});
            drop(cluster.call_api(survivor, "POST", "/v1/jobs", Some(&job)));
            pause(absence)?;
            let start = cluster.now();
            cluster.start(1 - survivor)?;
            // Serf alone would reserve the name for longer than this.
            recovery_times.push(cluster.wait_until_settled(&servers, start, seconds(25))?);
            std::fs::remove_file(mark)?;
            wait_until("the job's result", seconds(60), || Ok(cluster.is_recorded_as_success(&name)?.then_some(())))?;
            ensure!(cluster.dkron_starts(survivor)? == 1, "the survivor's dkron was restarted");
        }
        Ok(())
    })?;
    Row::new("SIGKILL of one of two, new address", &dkron, absences.len(), "recovered <= 12 s after its return")
        .measure("both voters after", &recovery_times)
        .at_most(recovery_times.longest(), seconds(12), "the slowest recovery")
        .finish()
}
