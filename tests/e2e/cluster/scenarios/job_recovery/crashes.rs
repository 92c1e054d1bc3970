//! Repeatedly kills a member of a dkron cluster that is running the job workload. Every `forbid` job must run again,
//! and dkron-ha must not cause two of its runs to overlap.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use test_support::report::{Row, Times};
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Job, Schedule, Tag};
use test_support::workload::ledger::Run;
use test_support::workload::{Workload, unix_time};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::job_runs::{start_agents, start_tagged_servers};
use crate::scenarios::{STARTUP_TIMEOUT, repetitions, seconds};
use crate::servers::{Server, Servers};

use super::{
    Crash, Event, UNBLOCK_LIMIT, events, executions, parse_time, pinned_job, runs_of, wait_for_unfinished_execution,
};

/// How long to wait for jobs to run again. It exceeds the longest run plus the limit for the longest period.
const RECOVERY_TIMEOUT: Duration = seconds(240);

/// How far the start of a run in the ledger may be from the start in dkron's record.
const START_TOLERANCE: Duration = seconds(2);

pub fn leader(cluster: &Cluster) -> Result<()> {
    crash_repeatedly(cluster, Role::Leader)
}

pub fn follower(cluster: &Cluster) -> Result<()> {
    crash_repeatedly(cluster, Role::Follower)
}

pub fn agent(cluster: &Cluster) -> Result<()> {
    crash_repeatedly(cluster, Role::Agent)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
    Agent,
}

fn crash_repeatedly(cluster: &Cluster, role: Role) -> Result<()> {
    let mut fixture = Fixture::start(cluster)?;
    let rounds = repetitions(1, 5);
    // An agent's crash does not involve the jobs on the servers, so the next one need not wait for their long periods.
    let awaited = if role == Role::Agent { agent_jobs() } else { fixture.forbid_jobs.clone() };
    for crash in [Crash::Process, Crash::Container].repeat(rounds) {
        let victim = fixture.choose_busy_pod(role)?;
        let killed_at = crash.cause(&fixture.servers, &victim)?;
        fixture.kills.push(killed_at);
        fixture.wait_for_new_runs(&awaited).with_context(|| format!("after killing {} ({crash:?})", victim.name))?;
        fixture.collect_closed_executions()?;
        fixture.servers.wait_until_healthy(3, RECOVERY_TIMEOUT)?;
        fixture.servers.wait_for_members(5, RECOVERY_TIMEOUT)?;
        if role == Role::Agent && victim.restarts > 0 {
            fixture.replace_agent(&victim)?;
        }
    }
    fixture.wait_for_new_runs(&fixture.forbid_jobs)?;
    fixture.collect_closed_executions()?;
    let findings = fixture.examine_ledger()?;
    let member = match role {
        Role::Leader => "the leader",
        Role::Follower => "a follower",
        Role::Agent => "an agent",
    };
    let scenario = format!("{member} is killed under the job workload: {rounds} x dkron, {rounds} x its container");
    let expected = "each `forbid` job runs again <= 90 s + its period after a run's end; dkron-ha causes no overlap";
    Row::new(cluster, &scenario, expected)
        .measure("runs of `forbid` jobs", findings.runs)
        .measure("executions closed by dkron-ha", fixture.closed.len())
        .measure("each job's worst delay beyond its period", &findings.worst_delays)
        .measure("overlaps caused by dkron-ha", findings.overlaps_after_closing.len())
        .measure("dkron's own overlaps", findings.other_overlaps)
        .at_most(findings.worst_delays.longest(), UNBLOCK_LIMIT, &format!("running {} again", findings.slowest_job))
        .check(findings.overlaps_after_closing.is_empty(), &format!("overlaps: {:?}", findings.overlaps_after_closing))
        // dkron itself records the failure of a run on another member, as long as the leader survives.
        .check(role != Role::Leader || !fixture.closed.is_empty(), "no execution was closed")
        .finish()
}

/// The workload's `forbid` jobs that run on agents.
fn agent_jobs() -> Vec<Job> {
    jobs::short(&Tag::agent()).into_iter().filter(|job| job.forbid).collect()
}

fn pinned_job_name(server: &Server) -> String {
    format!("on-{}", server.name)
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClosedExecution {
    job: String,
    started: Duration,
}

/// What the ledger shows about the runs of the `forbid` jobs.
#[derive(Default)]
struct Findings {
    runs: usize,
    /// For each job, the longest time from the end of a run to the start of the next, minus the job's period.
    worst_delays: Times,
    slowest_job: String,
    /// The runs whose execution dkron-ha closed, and during which another run of their job started.
    overlaps_after_closing: Vec<Run>,
    other_overlaps: usize,
}

/// Three servers and two agents that run the job workload.
struct Fixture<'c> {
    servers: Servers<'c>,
    workload: Workload,
    forbid_jobs: Vec<Job>,
    /// The Unix times of the kills so far.
    kills: Vec<Duration>,
    closed: BTreeSet<ClosedExecution>,
}

impl<'c> Fixture<'c> {
    fn start(cluster: &'c Cluster) -> Result<Self> {
        let servers = start_tagged_servers(cluster)?;
        start_agents(&servers, 2)?;
        let mut jobs = jobs::full(&Tag::agent());
        // Give each server a shell job and an HTTP job of its own, so that every crash of a server costs a run of each.
        for server in &servers.list()? {
            jobs.push(pinned_job(&pinned_job_name(server), server, 10, 7));
            jobs.push(pinned_job(&format!("http-on-{}", server.name), server, 10, 7).over_http_with_timeout(20));
        }
        let forbid_jobs = jobs.iter().filter(|job| job.forbid).cloned().collect();
        let workload = servers.start_workload(jobs)?;
        Ok(Self { servers, workload, forbid_jobs, kills: Vec::new(), closed: BTreeSet::new() })
    }

    /// Returns a pod with this role as soon as it runs a `forbid` job. Of the followers it takes the one with fewer
    /// restarts, for which the kubelet's back-off is shorter.
    fn choose_busy_pod(&self, role: Role) -> Result<Server> {
        let servers = &self.servers;
        let server = match role {
            Role::Leader => servers.leader()?,
            Role::Follower => {
                let followers = servers.list()?.into_iter().filter(|server| !server.has_leader_label);
                followers.min_by_key(|server| server.restarts).context("no follower")?
            }
            Role::Agent => {
                return wait_until("an agent to run a job", STARTUP_TIMEOUT, || {
                    let node = wait_for_unfinished_execution(servers, "staggered-0")?;
                    Ok(servers.list_agents()?.into_iter().find(|agent| agent.name == node))
                });
            }
        };
        wait_for_unfinished_execution(servers, &pinned_job_name(&server))?;
        Ok(server)
    }

    /// Replaces an agent's pod to reset the kubelet's back-off, which both kinds of crash increase.
    fn replace_agent(&self, old: &Server) -> Result<()> {
        self.servers.delete(old, &[])?;
        wait_until("the agent to be replaced", STARTUP_TIMEOUT, || {
            Ok(self.servers.list_agents()?.iter().all(|agent| agent.uid != old.uid && agent.is_ready).then_some(()))
        })?;
        self.servers.wait_for_members(5, STARTUP_TIMEOUT)
    }

    /// Waits until each of `jobs` has started a run since the last kill.
    fn wait_for_new_runs(&self, jobs: &[Job]) -> Result<()> {
        // A run that was dispatched just before the kill may report its start just after it.
        let since = *self.kills.last().context("nothing has been killed")? + START_TOLERANCE;
        let mut waiting = Vec::new();
        let result = wait_until("every `forbid` job to run again", RECOVERY_TIMEOUT, || {
            let runs = self.workload.ledger().runs();
            let has_run = |job: &Job| runs.iter().any(|run| run.job == job.name && run.started > since);
            waiting = jobs.iter().filter(|job| !has_run(job)).map(|job| job.name.as_str()).collect();
            Ok(waiting.is_empty().then_some(()))
        });
        result.with_context(|| format!("{waiting:?} did not run"))
    }

    /// Remembers the executions that dkron-ha has closed, because dkron keeps only 100 executions of each job.
    fn collect_closed_executions(&mut self) -> Result<()> {
        for job in &self.forbid_jobs {
            for execution in executions(&self.servers, &job.name)? {
                if execution.was_closed_by_dkron_ha() {
                    let started = parse_time(&execution.started_at)?;
                    self.closed.insert(ClosedExecution { job: job.name.clone(), started });
                }
            }
        }
        Ok(())
    }

    fn examine_ledger(&self) -> Result<Findings> {
        let unblock_events = events(&self.servers, "JobUnblocked")?;
        let mut findings = Findings::default();
        for job in &self.forbid_jobs {
            let Schedule::Every { period, .. } = job.schedule else { continue };
            let runs = runs_of(self.workload.ledger(), &job.name);
            let mut worst_delay = Duration::ZERO;
            for (index, run) in runs.iter().enumerate() {
                let ended = self.end_time(job, run);
                let next_start = runs.get(index + 1).map(|next| next.started);
                let idle_time = next_start.unwrap_or_else(unix_time).saturating_sub(ended);
                worst_delay = worst_delay.max(idle_time.saturating_sub(seconds(period)));
                match next_start.filter(|next_start| *next_start < ended) {
                    Some(next_start) if self.was_closed(run, next_start, &unblock_events) => {
                        findings.overlaps_after_closing.push(run.clone());
                    }
                    Some(_) => findings.other_overlaps += 1,
                    None => {}
                }
            }
            if worst_delay >= findings.worst_delays.longest() {
                findings.slowest_job.clone_from(&job.name);
            }
            findings.worst_delays.push(worst_delay);
            findings.runs += runs.len();
        }
        Ok(findings)
    }

    /// When a run ended. One that never reported its end counts as ended by the next kill, or else after its duration.
    fn end_time(&self, job: &Job, run: &Run) -> Duration {
        self.workload.ledger().end_time(run).unwrap_or_else(|| {
            let planned_end = run.started + job.duration;
            let next_kill = self.kills.iter().find(|kill| **kill >= run.started);
            next_kill.map_or(planned_end, |kill| planned_end.min(*kill))
        })
    }

    /// Whether dkron-ha closed the run's execution. The Events are needed because a run that was closed by mistake
    /// replaces that record with its real result.
    fn was_closed(&self, run: &Run, next_start: Duration, unblock_events: &[Event]) -> bool {
        let is_this_run =
            |closed: &ClosedExecution| closed.job == run.job && closed.started.abs_diff(run.started) <= START_TOLERANCE;
        let interval = run.started + START_TOLERANCE..next_start + START_TOLERANCE;
        self.closed.iter().any(is_this_run)
            || unblock_events.iter().any(|event| event.names_job(&run.job) && interval.contains(&event.time))
    }
}
