//! Tests `@every` jobs, whose period dkron restarts whenever it saves them or starts a scheduler.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::{pause, wait_until};
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::{MANIFEST_WITH_VOLUMES, manifest_without_volumes};
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{sleep_until, wait_for_backup};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::job_api::JobApi;
use super::reports::{JobList, Missed, Status};
use super::single_server::{POLL_INTERVAL, SingleServer, await_checks, in_seconds};
use super::start_with_catch_up;

/// dkron begins a period at a whole second, and a run needs a moment to reach the ledger.
pub const TOLERANCE: Duration = seconds(5);

/// A restarted period is no miss if a user has caused it. A job that never gets to run needs a warning instead.
pub fn saved_again(cluster: &Cluster) -> Result<()> {
    // The period is long enough for a wrong catch-up to come before the end of the restarted period.
    const PERIOD: u64 = 120;
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let save_once = || server.save("saved-once", &format!("@every {PERIOD}s"));
    let reconcile = || server.save("looped", "@every 30s").and_then(|()| server.save("looped-cron", "0/30 * * * * *"));
    let reconcile_until = |end| -> Result<()> {
        while in_seconds(0) < end {
            reconcile()?;
            pause(POLL_INTERVAL)?;
        }
        Ok(())
    };
    save_once()?;
    reconcile_until(in_seconds(PERIOD - 15))?;
    let restarted_due = in_seconds(PERIOD);
    save_once()?;
    reconcile_until(restarted_due + TOLERANCE.as_secs())?;

    let expected = "nothing is started or listed as missed; DKHA-619 names the job that never runs";
    await_checks(|| {
        reconcile()?;
        let servers = &server.servers;
        let (missed, list, status) = (Missed::read(servers)?, JobList::read(servers)?, Status::read(servers)?);
        let (starts, looped_starts) = (server.starts("saved-once"), server.starts("looped").len());
        let (state, warned) = (list.state("looped"), status.warned_about("DKHA-619"));
        let listed = [missed.of("looped"), missed.of("saved-once")].concat();
        Ok(Row::new(cluster, "`@every` jobs are saved again unchanged, once or in a loop", expected)
            .measure("starts of the job that is saved in a loop", looped_starts)
            .check(looped_starts == 0, "looped was started")
            .check(server.starts("looped-cron").len() >= 4, "saving a cron job kept it from running")
            .check(
                matches!(starts[..], [start] if start >= seconds(restarted_due)),
                &format!("saved-once was due at {restarted_due}, and started at {starts:?}"),
            )
            .check(listed.is_empty(), &format!("listed {listed:?}"))
            .check(state == Some("neverRuns"), &format!("looped has the state {state:?}"))
            .check(warned == ["looped"], &format!("DKHA-619 names {warned:?}")))
    })?
    .finish()
}

/// The new leader's timer ends soon after the period, so a catch-up would come just before dkron's own run.
pub fn leader_replaced_in_a_period(cluster: &Cluster) -> Result<()> {
    const PERIOD: Duration = seconds(100);
    let servers = start_with_catch_up(cluster)?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    let mut job = Job::new("sweep", Schedule::At(0), 0, &Tag::agent()).definition(ledger.address);
    job["schedule"] = json!(format!("@every {}s", PERIOD.as_secs()));
    let api = JobApi { server: servers.leader_address()?, timeout: seconds(30) };
    api.save(&job)?;
    let first = wait_until("the first run", 2 * PERIOD, || Ok(ledger.runs().first().map(|run| run.started)))?;
    sleep_until(first + seconds(56))?;
    servers.replace(&servers.leader()?, &[], STARTUP_TIMEOUT)?;
    sleep_until(first + PERIOD + seconds(85))?;
    let starts: Vec<_> = ledger.runs().iter().map(|run| run.started.saturating_sub(first)).collect();
    let is_spaced = starts.windows(2).all(|pair| pair[1] >= pair[0] + PERIOD / 2);
    Row::new(cluster, "the leader is replaced after 56 s of `@every 100s`", "no two starts within half a period")
        .measure("starts", format!("{starts:.0?}"))
        .check(starts.len() >= 2, "the job did not run again")
        .check(is_spaced, "the job started twice within half a period")
        .finish()
}

/// The executions are lost with the pod, and the backup has an older result, so only dkron-ha knows the last start.
pub fn every_without_volumes(cluster: &Cluster) -> Result<()> {
    const JOB: &str = "sweep";
    const PERIOD: Duration = seconds(100);
    let server = SingleServer::start(cluster, &manifest_without_volumes()?)?;
    let first_due = in_seconds(PERIOD.as_secs());
    server.save(JOB, &format!("@every {}s", PERIOD.as_secs()))?;
    server.api()?.run(JOB)?;
    wait_for_backup(&server.servers, 1)?;
    server.wait_for_successes(JOB, 2, first_due)?;
    let last_start = server.starts(JOB).pop().context("the ledger has no run")?;

    sleep_until(last_start + PERIOD * 3 / 4)?;
    server.servers.delete_and_wait(&["dkron-0"])?;
    server.wait_until_ready()?;
    let back_at = unix_time();
    let next_start = wait_until("the next start", 2 * PERIOD, || Ok(server.starts(JOB).get(2).copied()))?;
    let missed = server.await_report(|missed| missed.outcomes(JOB).contains(&"caughtUp"))?;
    let pause = next_start.saturating_sub(last_start);
    Row::new(cluster, "a server without a volume is replaced late in an `@every` period", "caught up after one period")
        .measure_time("time between two starts", pause)
        .check(missed.outcomes(JOB) == ["caughtUp"], &format!("listed {:?}", missed.misses))
        .check(pause + TOLERANCE >= PERIOD, "the job ran twice within its period")
        .at_most(next_start.saturating_sub(back_at.max(last_start + PERIOD)), seconds(45), "the catch-up")
        .finish()
}
