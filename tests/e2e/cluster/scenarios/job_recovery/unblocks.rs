//! Kills the leader while it runs a `forbid` job. That leaves an unfinished execution, which blocks the job until it is
//! closed.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Run;
use test_support::workload::{Workload, unix_time};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::job_runs::{EXAMPLE_MANIFEST, start_with_pod_tags};
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::{SETUP_ATTEMPTS, STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::{
    Crash, Execution, UNBLOCK_LIMIT, annotate_template, executions, expect_cli_error, run_cli, runs_of,
    wait_for_blocked_status, wait_for_event, wait_for_unfinished_execution,
};

const JOB: &str = "nightly-report";
const PERIOD: u64 = 15;
const RUN_SECONDS: u64 = 28;

/// Kills only the dkron process, whose shell job the wrapper must then kill too. Its execution must be closed with an
/// Event, and the job must run again.
pub fn automatically(cluster: &Cluster) -> Result<()> {
    let CrashedCluster { servers, workload, killed_at } =
        crash_during_a_run(cluster, EXAMPLE_MANIFEST, Crash::Process)?;
    let ledger = workload.ledger();
    wait_until("the execution to be closed", seconds(180), || Ok(is_closed(&servers)?.then_some(())))?;
    let closed_at = unix_time();
    let lost_run = runs_of(ledger, JOB).into_iter().next().context("the job never ran")?;
    wait_for_event(&servers, "JobUnblocked", JOB)?;
    let next_run = wait_for_second_run(&workload)?;
    let would_have_ended = lost_run.started + seconds(RUN_SECONDS + 2);
    wait_until("the time of the run's end", seconds(60), || Ok((unix_time() > would_have_ended).then_some(())))?;
    let delay = next_run.started.saturating_sub(killed_at);
    let expected = "the run is killed, and closed with an Event; the next run <= 90 s + its period after that";
    Row::new(cluster, "the leader's dkron is killed during a `forbid` shell job", expected)
        .measure_time("closed after", closed_at.saturating_sub(killed_at))
        .measure_time("next run after", delay)
        .check(ledger.end_time(&lost_run).is_none(), "the run has outlived dkron")
        .at_most(delay, UNBLOCK_LIMIT + seconds(PERIOD), "running the job again")
        .finish()
}

/// Kills the container of a server with `dkron-ha.io/unblock-jobs: manual`. The job must be reported as blocked, and
/// stay blocked until `dkron-ha jobs unblock` is run.
pub fn manually(cluster: &Cluster) -> Result<()> {
    let manifest = annotate_template(EXAMPLE_MANIFEST, "dkron-ha.io/unblock-jobs: manual")?;
    let CrashedCluster { servers, workload, killed_at } = crash_during_a_run(cluster, &manifest, Crash::Container)?;
    let event = wait_for_event(&servers, "JobBlocked", JOB)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_for_blocked_status(&servers, JOB)?.ok()?;
    // The exit code of `-A` depends on the clusters of other scenarios.
    wait_until("`status -A` to list the job as blocked", seconds(30), || {
        let all = run_cli(&servers, &["status", "-A", "-o", "json"])?.json()?;
        let mut clusters = all["clusters"].as_array().into_iter().flatten();
        let own = clusters.find(|entry| entry["namespace"] == *servers.namespace);
        Ok(own.filter(|entry| entry["jobs"]["blocked"][0]["job"] == JOB).map(drop))
    })?;
    expect_cli_error(&servers, &["jobs", "run", "../isleader"], "DKHA-606")?;
    expect_cli_error(&servers, &["check"], "DKHA-601")?;
    expect_cli_error(&servers, &["jobs", "run", JOB], "DKHA-603")?;
    ensure!(!is_closed(&servers)?, "the execution was closed automatically");
    ensure!(runs_of(workload.ledger(), JOB).len() == 1, "the blocked job ran");

    run_cli(&servers, &["jobs", "unblock", JOB])?.ok()?;
    let unblocked_at = unix_time();
    let next_run = wait_for_second_run(&workload)?;
    let expected = "an Event, `status` and `check` report the job; `jobs run` refuses; it runs after `jobs unblock`";
    Row::new(cluster, "the leader's container is killed during a `forbid` job, with `unblock-jobs: manual`", expected)
        .measure_time("JobBlocked after", event.time.saturating_sub(killed_at))
        .measure_time("from `jobs unblock` to the next run", next_run.started.saturating_sub(unblocked_at))
        .check(is_closed(&servers)?, "the execution's output does not say that dkron-ha closed it")
        .finish()
}

/// A dkron cluster whose leader was killed during the first run of [`JOB`].
struct CrashedCluster<'c> {
    servers: Servers<'c>,
    workload: Workload,
    /// The Unix time of the kill.
    killed_at: Duration,
}

/// Starts the servers of `manifest`, starts [`JOB`] on the leader, and kills the leader during the first run.
///
/// The killed server must both dispatch and execute the run, because any other dispatcher would record the failure
/// itself. If the leader changes before the kill, this starts over with new servers.
fn crash_during_a_run<'c>(cluster: &'c Cluster, manifest: &str, crash: Crash) -> Result<CrashedCluster<'c>> {
    for _ in 0..SETUP_ATTEMPTS {
        let servers = start_with_pod_tags(cluster, manifest)?;
        let leader = servers.leader()?;
        // Make the first run due soon, which leaves less time for an election.
        let schedule = Schedule::Every { period: PERIOD, offset: (unix_time().as_secs() + 3) % PERIOD };
        let job = Job::new(JOB, schedule, RUN_SECONDS, &Tag::new("pod", &leader.name));
        let workload = servers.start_workload(vec![job])?;
        wait_for_unfinished_execution(&servers, JOB)?;
        if Some(wait_for_leader(&servers)?) == leader.address {
            let killed_at = crash.cause(&servers, &leader)?;
            return Ok(CrashedCluster { servers, workload, killed_at });
        }
        println!("    {}: the leader changed before it could be killed; starting over", servers.namespace);
        cluster.delete_scenario_namespaces();
    }
    bail!("the leader changed before the kill in all {SETUP_ATTEMPTS} attempts")
}

fn is_closed(servers: &Servers<'_>) -> Result<bool> {
    Ok(executions(servers, JOB)?.iter().any(Execution::was_closed_by_dkron_ha))
}

fn wait_for_second_run(workload: &Workload) -> Result<Run> {
    wait_until("the job to run again", seconds(120), || Ok(runs_of(workload.ledger(), JOB).into_iter().nth(1)))
}
