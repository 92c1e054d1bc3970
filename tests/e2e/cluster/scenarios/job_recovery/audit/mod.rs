//! Tests that every due run starts or is reported, and that jobs which ask for catch-up are started late.

mod agents;
mod bursts;
mod children;
mod deployments;
mod dropped;
mod edits;
mod elections;
mod faults;
mod heartbeats;
mod job_api;
mod logs;
mod operator;
mod outages;
mod periods;
mod random_edits;
pub mod reports;
mod restores;
mod single_server;
pub mod stalls;
mod trial;
mod unreachable;
mod unstarted;

use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use serde_json::json;
use test_support::cases;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::adoption::wait_for_leader;
use crate::scenarios::comparison::{Pair, add_agents};
use crate::scenarios::job_runs::start_agents;
use crate::scenarios::{STARTUP_TIMEOUT, nodes, repetitions, seconds};
use crate::servers::Servers;

use super::{annotate_template, events, runs_of, sleep_until, wait_for_backup, wait_for_heartbeat};
use faults::{Disruption, Fault, wait_for_recovery};
use reports::Missed;
use trial::{DailyJob, Trial};

pub use agents::start_far_agent;
pub use bursts::{crash_in_a_burst, leader_killed_in_a_burst, only_server_killed_in_a_burst};
pub use children::{failed_notification, late_results, lost_result, skip_during_a_notification};
pub use deployments::{edited_without_a_node, one_offs_saved_again};
pub use dropped::{child_of_a_retried_parent, disabled_at_the_due_time, large_outputs};
pub use edits::edited_jobs;
pub use elections::saved_during_an_election;
pub use heartbeats::{killed_before_its_first_heartbeat, killed_while_its_sidecar_is_down};
pub use logs::{log_on_a_terminal, log_printed_by_a_job};
pub use outages::{
    created_before_a_power_loss, one_offs_without_a_volume, outage_with_a_plain_agent, request_outlives_its_container,
};
pub use periods::{every_without_volumes, leader_replaced_in_a_period, saved_again};
pub use random_edits::{random_operator, random_operator_and_faults};
pub use restores::{restored_namespace, restored_volume};
pub use unreachable::{node_without_grpc, one_of_two_nodes, undelivered_catch_up, unreachable_node};

/// The time that the leader's sidecar needs to see a new job. An earlier miss is only reported as unknown.
const NEW_JOB_DELAY: u64 = 40;

const GUARANTEE: &str = "each job runs or is reported <= 120 s; all with catch-up run; none that started is reported";

fn start<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    let servers = Servers::apply(cluster, "audit", manifest)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    start_agents(&servers, 2)?;
    wait_for_heartbeat(&servers)?;
    Ok(servers)
}

/// Starts a cluster in which all jobs ask for catch-up through the pod template.
fn start_with_catch_up(cluster: &Cluster) -> Result<Servers<'_>> {
    start(cluster, &annotate_template(MANIFEST_WITH_VOLUMES, "dkron-ha.io/catch-up: 30m")?)
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the scenario panicked"))?
}

fn first_seed() -> u64 {
    cases::seed().unwrap_or(1)
}

/// Creates a job for every other second of `period`, half of them with catch-up. Returns when the first is due.
fn add_mixed_jobs(trial: &mut Trial<'_>, period: u64) -> Result<Duration> {
    let first = unix_time().as_secs() + NEW_JOB_DELAY;
    trial.add_jobs((first..first + period).step_by(4), true)?;
    trial.add_jobs((first + 2..first + period).step_by(4), false)?;
    Ok(seconds(first))
}

fn cause(trial: &mut Trial<'_>, servers: &Servers<'_>, fault: Fault) -> Result<()> {
    let began_at = unix_time();
    let crashed_at = fault.cause(servers).with_context(|| format!("causing {fault:?}"))?;
    wait_for_recovery(servers, 2).with_context(|| format!("recovering from {fault:?}"))?;
    println!("    {fault:?} from {} to {}", began_at.as_secs(), unix_time().as_secs());
    trial.disruptions.push(Disruption { fault, until_recovery: began_at..unix_time(), crashed_at });
    Ok(())
}

/// Causes every kind of fault in a random order, while a job is due every other second. `DKRON_HA_SEED` is the seed.
pub fn random_faults(cluster: &Cluster) -> Result<()> {
    const MIN_PERIOD: Duration = seconds(2 * 300 + 2);
    const MAX_PERIOD: u64 = 1200;
    nodes::ensure_three_nodes(cluster)?;
    let servers = start(cluster, MANIFEST_WITH_VOLUMES)?;
    let seed = first_seed();
    let mut random = fastrand::Rng::with_seed(seed);
    let mut faults = Fault::ALL;
    random.shuffle(&mut faults);
    let mut trial = Trial::new(&servers)?;
    let first_due = add_mixed_jobs(&mut trial, MAX_PERIOD)?;
    trial.observe(|trial| {
        sleep_until(first_due)?;
        for fault in faults {
            thread::sleep(Duration::from_millis(random.u64(5_000..30_000)));
            if fault == Fault::DisksLost {
                wait_for_backup(&servers, trial.jobs.len())?;
            }
            cause(trial, &servers, fault)?;
        }
        sleep_until(first_due + MIN_PERIOD)
    })?;
    let ended_in_time =
        trial.disruptions.iter().all(|fault| fault.until_recovery.end < first_due + seconds(MAX_PERIOD));
    let row = Row::new(cluster, &format!("every kind of fault, with the seed {seed}"), GUARANTEE);
    trial.check(row.check(ended_in_time, "the faults outlasted the jobs")).finish()
}

/// A short version of [`random_faults`], which also checks the Events.
pub fn two_faults(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, MANIFEST_WITH_VOLUMES)?;
    let mut trial = Trial::new(&servers)?;
    let first_due = add_mixed_jobs(&mut trial, 90)?;
    trial.observe(|trial| {
        sleep_until(first_due)?;
        [Fault::NoAgents, Fault::AllServersDown].into_iter().try_for_each(|fault| cause(trial, &servers, fault))
    })?;
    let has_outcome = |job: &&DailyJob, state| trial.report_of(job).is_some_and(|miss| miss.outcome.state == state);
    let caught_up: Vec<_> = trial.jobs.iter().filter(|job| has_outcome(job, "caughtUp")).collect();
    wait_until("an Event for each catch-up", STARTUP_TIMEOUT, || {
        let events = events(&servers, "RunCaughtUp")?;
        Ok(caught_up.iter().all(|job| events.iter().any(|event| event.names_job(&job.name))).then_some(()))
    })?;
    let row = Row::new(cluster, "15 s without agents, then all servers are down", GUARANTEE)
        .check(!caught_up.is_empty(), "no job was caught up")
        .check(trial.jobs.iter().any(|job| has_outcome(&job, "lost")), "no job was reported as lost");
    trial.check(row).finish()
}

/// Starts a cluster with the installed release, and calls `upgrade`. The leader and the agents then stay old, and the
/// followers are new, so that the new release has to continue the audit without any record of the earlier runs.
pub fn mixed_releases(cluster: &Cluster, upgrade: impl FnOnce() -> Result<()>) -> Result<()> {
    let servers = start(cluster, MANIFEST_WITH_VOLUMES)?;
    upgrade()?;
    for follower in servers.list()?.iter().filter(|server| !server.has_leader_label) {
        servers.replace(follower, &[], STARTUP_TIMEOUT)?;
    }
    let mut trial = Trial::new(&servers)?;
    let first_due = add_mixed_jobs(&mut trial, 180)?;
    trial.observe(|trial| {
        sleep_until(first_due)?;
        let faults = [Fault::LeaderKilled, Fault::NoAgents, Fault::LeaderKilled, Fault::LeaderKilled];
        faults.into_iter().try_for_each(|fault| cause(trial, &servers, fault))
    })?;
    let is_repeated = trial.jobs.iter().any(|job| trial.starts(job).len() > 1);
    let row = Row::new(cluster, "faults in a set with pods of two releases", GUARANTEE);
    trial.check(row.check(!is_repeated, "a run was repeated")).finish()
}

/// Measures how long after the return of the scheduler, or of an agent, the missed jobs have been started.
pub fn catch_up_delay(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, MANIFEST_WITH_VOLUMES)?;
    let mut results = Vec::new();
    for fault in [Fault::LeaderKilled, Fault::AllServersDown, Fault::NoAgents] {
        let mut trial = Trial::new(&servers)?;
        // This job shows when runs start again. It replaces the one of the previous trial.
        let tick = jobs::tick("tick", &Tag::agent()).definition(trial.ledger.address);
        pod_client::jobs::send(wait_for_leader(&servers, STARTUP_TIMEOUT)?, &tick)?;
        let first_due = unix_time().as_secs() + NEW_JOB_DELAY;
        trial.name_prefix = format!("{fault:?}").to_lowercase();
        trial.add_jobs(first_due..first_due + 30, true)?;
        trial.observe(|trial| {
            sleep_until(seconds(first_due))?;
            cause(trial, &servers, fault)?;
            sleep_until(seconds(first_due + 30))
        })?;
        let ticks = runs_of(&trial.ledger, "tick");
        let longest_gap = ticks.windows(2).max_by_key(|pair| pair[1].started.saturating_sub(pair[0].started));
        let returned_at = longest_gap.context("the job `tick` did not run")?[1].started;
        // After a restart of all servers, the scheduler can be back before the agents, so both causes can occur.
        let delay = |for_scheduler: bool| {
            let has_cause = |job: &&DailyJob| {
                trial.report_of(job).is_some_and(|miss| (miss.cause == "noScheduler") == for_scheduler)
            };
            let last_start = trial.jobs.iter().filter(has_cause).flat_map(|job| trial.starts(job)).max();
            last_start.map(|start| start.saturating_sub(returned_at))
        };
        let expected = "<= 30 s after the scheduler's return, <= 90 s after a node's";
        let mut row = Row::new(cluster, &format!("catch-up after {fault:?}"), expected)
            .check(delay(fault != Fault::NoAgents).is_some(), "no job was caught up for that cause");
        for (what, delay, limit) in [("without a scheduler", delay(true), 30), ("without a node", delay(false), 90)] {
            if let Some(delay) = delay {
                let what = format!("last catch-up of the runs {what}");
                row = row.measure_time(&what, delay).at_most(delay, seconds(limit), &what);
            }
        }
        results.push(trial.check(row).finish());
    }
    results.into_iter().collect()
}

/// Without catch-up this job would never run, because each leader restarts its period.
pub fn period_outlasts_leaders(cluster: &Cluster) -> Result<()> {
    let servers = start_with_catch_up(cluster)?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    let mut job = Job::new("periodic", Schedule::At(0), 0, &Tag::agent()).definition(ledger.address);
    job["schedule"] = json!("@every 3m");
    pod_client::jobs::send(servers.leader_address()?, &job)?;
    let created_at = unix_time();
    let changes = repetitions(3, 7);
    for change in 1..=changes {
        sleep_until(created_at + seconds(120 * u64::try_from(change)? - 30))?;
        servers.replace(&servers.leader()?, &[], STARTUP_TIMEOUT)?;
    }
    let starts = ledger.runs().into_iter().map(|run| run.started);
    let times: Vec<_> = [created_at].into_iter().chain(starts).chain([unix_time()]).collect();
    let pauses: Vec<_> = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0]).as_secs()).collect();
    let scenario = format!("`@every 3m` with catch-up, through {changes} changes of leader 2 minutes apart");
    Row::new(cluster, &scenario, "starts at least every 270 s")
        .measure("seconds without a start", format!("{pauses:?}"))
        .check(pauses.iter().all(|pause| *pause <= 270), "the job paused for too long")
        .finish()
}

/// In an undisturbed cluster, the audit must find nothing and start nothing.
pub fn quiet_workload(cluster: &Cluster) -> Result<()> {
    let servers = start_with_catch_up(cluster)?;
    let mut workload = servers.start_workload([jobs::full(&Tag::agent()), jobs::compound(2)].concat())?;
    let minutes = repetitions(2, 10);
    let end = unix_time() + seconds(60) * u32::try_from(minutes)?;
    sleep_until(end)?;
    let report = workload.report()?;
    let missed = wait_until("the audit to reach the end", STARTUP_TIMEOUT, || {
        thread::sleep(seconds(3));
        Ok(Some(Missed::read(&servers)?).filter(|missed| missed.is_checked_until(end)))
    })?;
    let event_count = events(&servers, "RunsMissed")?.len() + events(&servers, "RunCaughtUp")?.len();
    Row::new(cluster, &format!("{minutes} quiet minutes of the job workload"), "nothing is reported or started")
        .check(missed.misses.is_empty(), &format!("reported {:?}", missed.misses))
        .check(event_count == 0, "an Event reports a miss or a catch-up")
        .no_run_lost(&report)
        .finish()
}

/// Prints what becomes of 100 daily jobs that fall due 3 s apart during six faults.
pub fn daily_jobs(cluster: &Cluster) -> Result<()> {
    const FAULTS: [Fault; 6] = [
        Fault::AgentDeployment,
        Fault::LeaderKilled,
        Fault::AgentLost,
        Fault::LeaderFrozen,
        Fault::NoAgents,
        Fault::AllServersDown,
    ];
    let Pair { plain, injected } = Pair::start(cluster)?;
    add_agents(&plain)?;
    add_agents(&injected)?;
    wait_for_heartbeat(&injected)?;
    let first_due = unix_time().as_secs() + NEW_JOB_DELAY;
    let due_times = || (first_due..).step_by(3).take(100);
    let disrupt = |trial: &mut Trial<'_>, servers: &Servers<'_>| {
        for (fault, time) in FAULTS.into_iter().zip((first_due + 10..).step_by(48)) {
            sleep_until(seconds(time) + Duration::from_millis(700))?;
            let crashed_at = fault.cause(servers).with_context(|| format!("causing {fault:?}"))?;
            trial.disruptions.push(Disruption { fault, until_recovery: seconds(time)..unix_time(), crashed_at });
        }
        sleep_until(seconds(first_due + 300))
    };
    let (mut plain_trial, mut trial) = (Trial::new(&plain)?, Trial::new(&injected)?);
    plain_trial.add_jobs(due_times(), false)?;
    trial.add_jobs(due_times(), false)?;
    trial.add_jobs(due_times(), true)?;
    thread::scope(|scope| {
        let plain_result = scope.spawn(|| disrupt(&mut plain_trial, &plain));
        trial.observe(|trial| disrupt(trial, &injected))?;
        plain_result.join().map_err(|_| anyhow!("the faults of plain dkron panicked"))?.context("plain dkron")
    })?;

    println!("\n| | never ran | of those, not reported | ran twice |\n| --- | --- | --- | --- |");
    for (name, trial, has_catch_up) in
        [("plain dkron", &plain_trial, false), ("dkron-ha", &trial, false), ("dkron-ha with catch-up", &trial, true)]
    {
        let jobs = || trial.jobs.iter().filter(|job| job.has_catch_up == has_catch_up);
        let lost = || jobs().filter(|job| trial.starts(job).is_empty());
        let unreported = lost().filter(|job| trial.report_of(job).is_none()).count();
        let repeated = jobs().filter(|job| trial.starts(job).len() > 1).count();
        println!("| {name} | {} | {unreported} | {repeated} |", lost().count());
    }
    trial.check(Row::new(cluster, "100 daily jobs through six faults", GUARANTEE)).finish()
}
