//! Compares the runs that `dkron-ha jobs missed` reports with the ledger.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::images::{TIME_ZONE, TIME_ZONE_OFFSET};
use crate::ledger::{MANIFEST_WITH_VOLUMES, manifest_without_volumes};
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::{
    Gap, events, gaps, parse_time, run_cli, runs_of, scale, sleep_until, stop_all_servers, wait_for_backup,
    wait_for_event, wait_for_gap, wait_for_heartbeat,
};

/// A job that is due during the outage, and is started manually afterwards.
const RERUN_JOB: &str = "during-daily";

/// Stops all servers while jobs are due. Exactly the runs that the ledger lacks must be reported, with one Event.
pub fn outage_with_volumes(cluster: &Cluster) -> Result<()> {
    outage(cluster, true)
}

/// Like [`outage_with_volumes`], but the executions are lost, and the jobs are restored from the backup.
pub fn outage_without_volumes(cluster: &Cluster) -> Result<()> {
    outage(cluster, false)
}

/// The Unix times at which an outage begins, and at which jobs are due.
struct Timeline {
    before: u64,
    outage: u64,
    during: u64,
    after: u64,
}

impl Timeline {
    fn from_now(has_volumes: bool) -> Self {
        // Without volumes, the jobs must be backed up first, which can take 75 s. And without their executions, the
        // runs that were due within 20 s of the last heartbeat can only be reported as unknown.
        let (until_outage, until_due) = if has_volumes { (12, 35) } else { (80, 45) };
        let outage = unix_time().as_secs() + until_outage;
        let during = outage + until_due;
        Self { before: outage - 5, outage, during, after: during + 40 }
    }

    /// Returns the enabled jobs that have a schedule. Each is due exactly once during the scenario.
    fn scheduled_jobs(&self, ledger: SocketAddr) -> Result<Vec<Value>> {
        let mut jobs = Vec::new();
        for (phase, due) in [("before", self.before), ("during", self.during), ("after", self.after)] {
            let mut add = |kind: &str, fields| jobs.push(job(&format!("{phase}-{kind}"), due, ledger, &fields));
            add("daily", json!({}));
            add("hourly", json!({"schedule": format!("{} {} * * * *", due % 60, due / 60 % 60)}));
            add("once", json!({"schedule": format!("@at {}", Timestamp::from_second(due.try_into()?)?)}));
            add("zoned", json!({"schedule": Schedule::At(due + TIME_ZONE_OFFSET).cron(), "timezone": TIME_ZONE}));
        }
        Ok(jobs)
    }
}

/// Returns the definition of a job that is due daily at the time of day of `due`, with `fields` merged into it.
fn job(name: &str, due: u64, ledger: SocketAddr, fields: &Value) -> Value {
    let mut job = Job::new(name, Schedule::At(due), 0, &Tag::server()).definition(ledger);
    json_patch::merge(&mut job, fields);
    job
}

fn outage(cluster: &Cluster, has_volumes: bool) -> Result<()> {
    let manifest = if has_volumes { MANIFEST_WITH_VOLUMES.to_owned() } else { manifest_without_volumes()? };
    let servers = Servers::apply(cluster, "missed", &manifest)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_for_heartbeat(&servers)?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    let leader = wait_for_leader(&servers)?;
    let timeline = Timeline::from_now(has_volumes);
    let scheduled = timeline.scheduled_jobs(ledger.address)?;
    let never_due = [
        job("disabled", timeline.during, ledger.address, &json!({"disabled": true})),
        job("child", timeline.during, ledger.address, &json!({"schedule": "", "parent_job": RERUN_JOB})),
    ];
    scheduled.iter().chain(&never_due).try_for_each(|job| pod_client::jobs::send(leader, job))?;
    if !has_volumes {
        wait_for_backup(&servers, scheduled.len() + never_due.len())?;
    }
    sleep_until(seconds(timeline.outage))?;
    stop_all_servers(&servers)?;
    ensure!(unix_time() < seconds(timeline.during), "the servers stopped only after the jobs were due");
    sleep_until(seconds(timeline.during + 1))?;
    scale(&servers, 3)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_for_gap(&servers, seconds(timeline.during), seconds(120))?;
    wait_for_event(&servers, "RunsMissed", RERUN_JOB)?;
    sleep_until(seconds(timeline.after + 5))?;

    let names = scheduled.iter().filter_map(|job| job["name"].as_str());
    let not_run: BTreeSet<&str> = names.filter(|name| runs_of(&ledger, name).is_empty()).collect();
    let storage = if has_volumes { "with volumes" } else { "without volumes" };
    let scenario = format!("all servers are down while daily, hourly and `@at` jobs are due; {storage}");
    let row = Row::new(cluster, &scenario, "`jobs missed` equals the ledger; one Event; `jobs run` starts a job")
        .measure("jobs due", scheduled.len())
        .check(!ledger.runs().is_empty(), "no job ran before or after the outage");
    let row = compare_outage_report(row, &gaps(&servers)?, &not_run, has_volumes)?;
    let event_count: u64 = events(&servers, "RunsMissed")?.iter().map(|event| event.count).sum();
    run_cli(&servers, &["jobs", "run", RERUN_JOB])?.ok()?;
    wait_until("the manually started run", seconds(30), || Ok(runs_of(&ledger, RERUN_JOB).pop()))?;
    row.measure("RunsMissed Events", event_count).check(event_count == 1, "expected exactly one Event").finish()
}

/// Adds checks to `row` that `gaps` report one missed run for each job in `not_run`, and no others.
fn compare_outage_report(row: Row, gaps: &[Gap], not_run: &BTreeSet<&str>, has_volumes: bool) -> Result<Row> {
    let missed = || gaps.iter().flat_map(|gap| &gap.missed);
    let reported: BTreeSet<&str> = missed().map(|missed| missed.job.as_str()).collect();
    let reported_runs: usize = missed().map(|missed| missed.runs).sum();
    let unknown: Vec<&str> = gaps.iter().flat_map(|gap| &gap.unknown).map(|unknown| unknown.job.as_str()).collect();
    let may_be_unknown = |job: &&str| !has_volumes && job.starts_with("before-");
    let mut row = row;
    for gap in gaps.iter().filter(|gap| !gap.missed.is_empty()) {
        row = row.measure_time("reported gap", parse_time(&gap.end)?.saturating_sub(parse_time(&gap.start)?));
    }
    Ok(row
        .measure("not in the ledger", not_run.len())
        .measure("reported as missed", reported.len())
        .measure("as unknown", unknown.len())
        .check(reported == *not_run, &format!("reported {reported:?}, but the ledger lacks {not_run:?}"))
        .check(reported_runs == reported.len(), "a job was due once, but more missed runs were reported")
        .check(unknown.iter().all(may_be_unknown), &format!("reported as unknown: {unknown:?}")))
}
