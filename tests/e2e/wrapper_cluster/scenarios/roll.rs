//! Every server is replaced, one after the other, the leader last, while a job runs each second.

use std::time::Duration;

use anyhow::Result;

use crate::cluster::{Cluster, Dkron, Gone, Ordinal, Plan, pause};
use crate::figures::{Row, Times};
use crate::pod_client::jobs::{Executions, Ticks};

use super::{form, leader_last, seconds, times};

const JOB: &str = "tick";

pub fn under_a_job_each_second() -> Result<()> {
    rolls("rolling restart under a job each second", Gone::Silent, times(1, 20))
}

pub fn where_addresses_refuse() -> Result<()> {
    rolls("the same where old addresses refuse", Gone::Refused, times(1, 3))
}

/// Without jobs there is nothing to wait for. `DKRON_HA_INIT` compares the time with another build of the wrapper.
pub fn idle() -> Result<()> {
    let dkron = Dkron::main()?;
    let runs = times(1, 10);
    let mut took = Times::default();
    Cluster::with(Plan::of(&dkron, 3), "roll-idle", |cluster| {
        let all = form(cluster, 3)?;
        for _ in 0..runs {
            let from = cluster.now();
            roll(cluster, &all, || Ok(()))?;
            took.push(cluster.since(from));
        }
        Ok(())
    })?;
    Row::new("rolling restart of idle servers", &dkron, runs, "<= 20 s each")
        .shows("roll", &took)
        .at_most(took.longest(), seconds(20), "the longest roll")
        .finish()
}

fn roll(cluster: &Cluster, all: &[Ordinal], mut after_each: impl FnMut() -> Result<()>) -> Result<()> {
    for server in leader_last(cluster, all) {
        let deleted = cluster.now();
        cluster.restart(server)?;
        cluster.voter(server, deleted, seconds(120))?;
        after_each()?;
    }
    Ok(())
}

fn rolls(scenario: &str, gone: Gone, runs: usize) -> Result<()> {
    let dkron = Dkron::main()?;
    let (mut took, mut leaderless, mut changes) = (Times::default(), Times::default(), Vec::new());
    let mut doubled_leader = Duration::ZERO;
    let mut executions = Executions::new();
    Cluster::with(Plan { gone, ..Plan::of(&dkron, 3) }, "roll", |cluster| {
        let all = form(cluster, 3)?;
        cluster.job_each_second(JOB)?;
        pause(seconds(3))?;
        for _ in 0..runs {
            let from = cluster.now();
            roll(cluster, &all, || cluster.executions(JOB, &mut executions))?;
            took.push(cluster.since(from));
            let story = cluster.story_since(from);
            cluster.note(&format!("rolled: {story:?}"));
            leaderless.push(story.leaderless());
            changes.push(story.changes);
            doubled_leader = doubled_leader.max(story.doubled);
        }
        pause(seconds(2))?;
        cluster.executions(JOB, &mut executions)
    })?;
    let ticks = Ticks::of(&executions)?;
    // dkron 4.1 tries again where 4.0 loses an execution on a server that is not ready yet.
    let may_miss = if dkron.retries() { 1 } else { 3 };
    let must = "1 leader change each; <= 20 s each; at most 3 in 100 ticks missed (v4.1: 1); none run twice";
    Row::new(scenario, &dkron, runs, must)
        .shows("roll", &took)
        .shows("leader changes", most_and_least(&changes))
        .shows("leaderless", &leaderless)
        .shows("ticks missed", format!("{} of {}", ticks.missed, ticks.expected))
        .shows("run twice", ticks.doubled)
        .at_most(took.longest(), seconds(20), "the longest roll")
        .claim(changes.iter().all(|changes| *changes == 1), &format!("leader changes in each roll: {changes:?}"))
        .claim(doubled_leader <= seconds(1), "two led at once")
        .claim(ticks.missed_at_most(may_miss), "too many ticks were missed")
        .claim(ticks.doubled == 0, "a tick was run twice")
        .finish()
}

fn most_and_least(numbers: &[usize]) -> String {
    match (numbers.iter().min(), numbers.iter().max()) {
        (Some(least), Some(most)) if least == most => least.to_string(),
        (Some(least), Some(most)) => format!("{least} to {most}"),
        _ => "-".to_owned(),
    }
}
