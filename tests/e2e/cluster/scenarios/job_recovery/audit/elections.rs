//! Tests jobs that are saved between an election and the start of the new leader's scheduler.

use anyhow::Result;
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;

use crate::cluster::Cluster;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::sleep_until;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::faults::{Fault, wait_for_recovery};
use super::job_api::JobApi;
use super::reports::{Missed, is_alerting};
use super::single_server::{await_checks, daily, in_seconds, once};
use super::{NEW_JOB_DELAY, start_with_catch_up};

/// dkron 4.1 reads the jobs, waits 10 s for the frozen server, and then schedules only the jobs that it has read.
pub fn saved_during_an_election(cluster: &Cluster) -> Result<()> {
    let servers = start_with_catch_up(cluster)?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    let followers: Vec<_> = servers.list()?.into_iter().filter(|server| !server.has_leader_label).collect();
    Fault::LeaderFrozen.cause(&servers)?;
    let leader = wait_until("a new leader to read its jobs", STARTUP_TIMEOUT, || {
        let has_read = |name| {
            servers.run_kubectl(&["logs", name, "-c=dkron"]).is_ok_and(|log| log.stdout.contains("Starting scheduler"))
        };
        Ok(followers.iter().find(|server| has_read(&server.name)).and_then(|server| server.address))
    })?;
    let api = JobApi { server: leader, timeout: seconds(30) };
    let due = in_seconds(NEW_JOB_DELAY);
    for (name, schedule) in [("daily", daily(due)), ("once", once(due))] {
        let mut job = Job::new(name, Schedule::At(0), 0, &Tag::agent()).allow_overlap().definition(ledger.address);
        job["schedule"] = json!(schedule);
        api.save(&job)?;
    }
    wait_for_recovery(&servers, 2)?;
    sleep_until(seconds(due + 15))?;
    let row = await_checks(|| {
        let missed = Missed::read(&servers)?;
        let is_alerted = |job| missed.of(job).iter().any(|miss| miss.lost_at.is_some());
        Ok(Row::new(cluster, "two jobs are saved before a new leader's scheduler starts", "both fire the alert")
            .check(ledger.runs().is_empty(), "dkron has scheduled a job, so the fault did not occur")
            .check(is_alerted("daily") && is_alerted("once"), &format!("listed {:?}", missed.misses))
            .check(is_alerting(&servers)?, "no alert fires"))
    })?;
    row.finish()
}
