//! Agents must find their servers, and must let their jobs finish when they stop.

use std::time::Duration;

use anyhow::{Result, ensure};
use fastrand::Rng;
use test_support::report::{Row, Times};
use test_support::wait::{pause, wait_until_with};

use crate::cluster::{Cluster, ClusterSpec, Dkron, DkronKind, agent_name, in_parallel};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

/// Part of the line that an agent's wrapper logs when it restarts dkron to rejoin the servers.
const RESTART_MESSAGE: &str = "no job is running: restarting dkron";

const REJOIN_TIMEOUT: Duration = seconds(180);

/// The index of the agent that is kept busy with a long-running job.
const BUSY_AGENT: u32 = 0;

pub fn after_all_servers_moved() -> Result<()> {
    move_all_servers("agents after all servers moved", ClusterSpec::new(&Dkron::primary()?, 3))
}

pub fn after_all_servers_moved_v3() -> Result<()> {
    move_all_servers("agents after all servers moved", ClusterSpec::new(&Dkron::v3()?, 3))
}

pub fn with_encrypted_gossip() -> Result<()> {
    let spec = ClusterSpec { encrypted: true, ..ClusterSpec::new(&Dkron::primary()?, 3) };
    move_all_servers("agents after all servers moved, gossip encrypted", spec)
}

/// Starts three servers, several agents, and a job on one of them that runs until all have rejoined. Then kills all
/// servers, and restarts them at new addresses. No sidecar announces the leader, so the agents rely on DNS.
fn move_all_servers(scenario: &str, spec: ClusterSpec) -> Result<()> {
    let dkron = spec.dkron.clone();
    // A real dkron 3 is tested without running a job on an agent, because its executors are separate programs, which
    // may not be installed.
    let runs_jobs = dkron.kind() == DkronKind::Fake || dkron.is_v4_or_later();
    let count = u32::try_from(repetitions(3, 20))?;
    Cluster::with(spec, "agents", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let start = cluster.now();
        cluster.start_agents(count)?;
        cluster.wait_for_agents(count, start, seconds(60))?;
        // Wait until the agents are in a steady state, for two reasons. Their wrappers poll faster (every second) just
        // after startup. And when many agents start at once, a dkron may crash 5 s later, at the end of its startup.
        pause(seconds(7))?;
        let file = cluster.job_file(BUSY_AGENT);
        if runs_jobs {
            let command = format!("touch {0}; while [ -e {0} ]; do sleep 1; done", file.display());
            cluster.run_on_agent(BUSY_AGENT, "long", &command)?;
            wait_until_with("the job to start", seconds(60), seconds(1), || Ok(file.exists().then_some(())))?;
            pause(seconds(1))?;
        }
        // Simulate the failure of all nodes: no server shuts down gracefully, and all return at new addresses.
        in_parallel(&servers, &[], |server| cluster.kill(server))?;
        pause(seconds(2))?;
        let start = cluster.now();
        cluster.start_all(Duration::ZERO, &mut Rng::with_seed(1))?;
        let mut rejoin_times = Times::default();
        cluster.wait_for_agents(count, start, REJOIN_TIMEOUT)?.into_values().for_each(|time| rejoin_times.push(time));
        if runs_jobs {
            // The result goes to a server that the agent knows, and it rejects the new ones until it has forgotten the old.
            cluster.wait_until_agent_knows_a_server(BUSY_AGENT, REJOIN_TIMEOUT)?;
            std::fs::remove_file(&file)?;
            let is_recorded = || Ok(cluster.is_recorded_as_success("long").unwrap_or(false).then_some(()));
            wait_until_with("the job to be recorded as a success", seconds(60), seconds(1), is_recorded)?;
        }
        let restarts = (0..count).map(|agent| cluster.count_agent_log_lines(agent, RESTART_MESSAGE));
        Row::new(scenario, &dkron, 1, "all agents rejoin <= 40 s; a running job is recorded")
            .measure("agents", count)
            .measure("rejoined after", &rejoin_times)
            .measure("restarts", restarts.sum::<Result<usize>>()?)
            .at_most(rejoin_times.longest(), seconds(40), "rejoining an agent")
            .finish()
    })
}

/// Two agents start before any server, and join only themselves. The leader announces itself to both, but the selector
/// of only one matches it. The other one must stay out, and say so.
pub fn started_before_the_servers() -> Result<()> {
    let dkron = Dkron::primary()?;
    let spec = ClusterSpec { agent_selectors: vec!["app=dkron", "app=legacy"], ..ClusterSpec::new(&dkron, 3) };
    Cluster::with(spec, "agents-first", |cluster| {
        cluster.start_agents(2)?;
        form_cluster(cluster, 3)?;
        let start = cluster.now();
        (0..2).try_for_each(|agent| cluster.announce_leader(agent))?;
        let joined_after = cluster.wait_for_agents(1, start, REJOIN_TIMEOUT)?[&0];
        let has_reported = || Ok((cluster.count_agent_log_lines(1, "DKHA-312")? > 0).then_some(()));
        wait_until_with("the other agent to report that it has no server", REJOIN_TIMEOUT, seconds(1), has_reported)?;
        let members = wait_until_with("the members", REJOIN_TIMEOUT, seconds(1), || Ok(cluster.alive_members()))?;
        let was_redirected = members.iter().any(|(name, _)| *name == agent_name(1));
        Row::new("agents that joined before any server", &dkron, 1, "join <= 10 s, if their selector matches")
            .measure("joined after", Times(vec![joined_after]))
            .at_most(joined_after, seconds(10), "joining")
            .check(!was_redirected, "an agent joined servers that its selector does not match")
            .finish()
    })
}

/// Deletes one idle agent and one that is running a job. Both must exit with code 0, and the job must be recorded.
pub fn stopping() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 5);
    let job_seconds = repetitions(6, 30);
    let mut busy_stop_times = Times::default();
    let mut idle_stop_times = Times::default();
    let mut recorded = 0;
    Cluster::with(ClusterSpec::new(&dkron, 3), "agents-stop", |cluster| {
        form_cluster(cluster, 3)?;
        for run in 0..runs {
            let start = cluster.now();
            cluster.start_agents(2)?;
            cluster.wait_for_agents(2, start, seconds(120))?;
            let name = format!("long-{run}");
            cluster.run_on_agent(BUSY_AGENT, &name, &format!("sleep {job_seconds}"))?;
            pause(seconds(3))?;
            for (agent, stop_times) in [(1, &mut idle_stop_times), (BUSY_AGENT, &mut busy_stop_times)] {
                let stop = cluster.delete_agent(agent)?;
                ensure!(stop.code == Some(0), "the agent exited with code {:?}", stop.code);
                stop_times.push(stop.elapsed);
            }
            pause(seconds(1))?;
            recorded += usize::from(cluster.is_recorded_as_success(&name)?);
        }
        Ok(())
    })?;
    Row::new("an agent stops while a job runs on it", &dkron, runs, "recorded as finished")
        .measure("recorded as finished", format!("{recorded} of {runs}"))
        .measure("job", format!("{job_seconds} s"))
        .measure("stop", &busy_stop_times)
        .measure("stop of an idle agent", &idle_stop_times)
        .check(recorded == runs, "a job was not recorded as finished")
        .finish()
}
