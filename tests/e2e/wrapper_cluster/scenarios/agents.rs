//! Agents must rejoin after all servers have moved to new addresses, and must let their jobs finish when they stop.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::{Cluster, ClusterSpec, Dkron, DkronKind, Rng, in_parallel, pause};
use crate::report::{Row, Times};

use super::{form_cluster, repetitions, seconds};

/// Part of the line that an agent's wrapper logs when it restarts dkron to rejoin the servers. The second entry is the
/// wording of earlier releases, because `DKRON_HA_INIT` can name an older wrapper to test.
const RESTART_MESSAGES: &[&str] = &["no job is running: restarting dkron", "no job runs: restarting dkron"];

const REJOIN_TIMEOUT: Duration = seconds(180);

/// The index of the agent that is kept busy with a long-running job.
const BUSY_AGENT: u32 = 0;

/// How long the job that keeps one agent busy runs. The job must still be running when the wrappers of the other, idle
/// agents restart their dkron to rejoin the servers.
const JOB_SECONDS: u64 = 100;

/// Part of the line that an agent's wrapper logs when it postpones restarting dkron because jobs are running. The
/// second entry is the wording of earlier releases.
const RESTART_DEFERRED_MESSAGES: &[&str] =
    &["will be restarted when its jobs have finished", "not restarting it while"];

/// What happened to the agents, and to the long-running job on one of them, after all servers moved to new addresses.
#[derive(Default)]
struct Outcome {
    rejoin_times: Times,
    restarts: usize,
    /// Whether the wrapper of the agent with the long job postponed restarting dkron until that job had finished. If
    /// so, that agent's rejoin time is not measured.
    restart_deferred: bool,
    /// What happened to the long job, or `None` if the dkron under test cannot run jobs.
    job: Option<JobOutcome>,
}

struct JobOutcome {
    /// The job's command ran to its end.
    completed: bool,
    /// dkron recorded exactly one execution, and that was a success.
    recorded: bool,
}

pub fn after_all_servers_moved() -> Result<()> {
    let dkron = Dkron::primary()?;
    let count = agent_count();
    let outcome = move_all_servers(ClusterSpec::new(&dkron, 3), count)?;
    row("agents after all servers moved", &dkron, count, &outcome)
        .check(outcome.job.as_ref().is_some_and(|job| job.recorded), "the job is not recorded as a success")
        .finish()
}

pub fn after_all_servers_moved_v3() -> Result<()> {
    let dkron = Dkron::v3()?;
    let count = agent_count();
    let outcome = move_all_servers(ClusterSpec::new(&dkron, 3), count)?;
    row("agents after all servers moved", &dkron, count, &outcome).finish()
}

/// Agents must rejoin servers that have moved, even if gossip is encrypted. The wrapper lacks the gossip key, so it
/// cannot relay Serf's member list between an agent and a server. It has to restart the agents instead.
pub fn with_encrypted_gossip() -> Result<()> {
    let dkron = Dkron::primary()?;
    let count = agent_count();
    let outcome = move_all_servers(ClusterSpec { encrypted: true, ..ClusterSpec::new(&dkron, 3) }, count)?;
    row("agents after all servers moved, gossip encrypted", &dkron, count, &outcome)
        .check(outcome.restarts > 0, "no agent was restarted")
        .finish()
}

fn agent_count() -> u32 {
    u32::try_from(repetitions(3, 20)).unwrap_or(u32::MAX)
}

fn row(scenario: &str, dkron: &Dkron, count: u32, outcome: &Outcome) -> Row {
    let job_result = match &outcome.job {
        None => "none",
        Some(JobOutcome { completed: false, .. }) => "interrupted",
        Some(JobOutcome { recorded: true, .. }) => "recorded as a success",
        Some(JobOutcome { recorded: false, .. }) => "completed, but its result was lost",
    };
    Row::new(scenario, dkron, 1, "agents rejoin <= 90 s; no job interrupted")
        .measure("agents", count)
        .measure("rejoined after", &outcome.rejoin_times)
        .measure("restarts", outcome.restarts)
        .measure("long job", job_result)
        .measure(
            "busy agent",
            if outcome.restart_deferred { "rejoined after its job" } else { "rejoined with the others" },
        )
        .at_most(outcome.rejoin_times.longest(), seconds(90), "rejoining an agent")
        .check(outcome.job.as_ref().is_none_or(|job| job.completed), "the job was interrupted")
}

/// Starts three servers, `count` agents and a long job. Then kills all servers, restarts them at new addresses, and
/// waits for the agents to rejoin.
fn move_all_servers(spec: ClusterSpec, count: u32) -> Result<Outcome> {
    // A real dkron 3 is tested without running a job on an agent, because its executors are separate programs, which
    // may not be installed.
    let runs_jobs = spec.dkron.kind() == DkronKind::Fake || spec.dkron.is_v4_or_later();
    Cluster::with(spec, "agents", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let start = cluster.now();
        cluster.start_agents(count)?;
        cluster.wait_for_agents(count, start, seconds(60))?;
        // Wait until the agents are in a steady state, for two reasons. Their wrappers poll faster (every second) just
        // after startup. And when many agents start at once, a dkron may crash 5 s later, at the end of its startup.
        pause(seconds(7))?;
        let mut outcome = Outcome::default();
        let done_file = cluster.job_done_file(BUSY_AGENT);
        if runs_jobs {
            cluster.run_on_agent(BUSY_AGENT, "long", &format!("sleep {JOB_SECONDS}; touch {}", done_file.display()))?;
            pause(seconds(4))?;
        }
        // Simulate the failure of all nodes: no server shuts down gracefully, and all return at new addresses.
        in_parallel(&servers, &[], |server| cluster.kill(server))?;
        pause(seconds(2))?;
        let start = cluster.now();
        cluster.start_all(Duration::ZERO, &mut Rng::new(1))?;
        let rejoined_after = cluster.wait_for_agents(count, start, REJOIN_TIMEOUT)?;
        let restarted = cluster.count_agent_log_lines(BUSY_AGENT, RESTART_MESSAGES)? > 0;
        ensure!(!runs_jobs || !restarted || done_file.exists(), "an agent was restarted while its job ran");
        outcome.restart_deferred = cluster.count_agent_log_lines(BUSY_AGENT, RESTART_DEFERRED_MESSAGES)? > 0;
        for (agent, time) in rejoined_after {
            if agent != BUSY_AGENT || !outcome.restart_deferred {
                outcome.rejoin_times.push(time);
            }
            outcome.restarts += cluster.count_agent_log_lines(agent, RESTART_MESSAGES)?;
        }
        if runs_jobs {
            pause(seconds(JOB_SECONDS + 5).saturating_sub(cluster.since(start)))?;
            let completed = done_file.exists();
            outcome.job = Some(JobOutcome { completed, recorded: cluster.is_recorded_as_success("long")? });
        }
        Ok(outcome)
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
