//! Tests a crash of dkron while it sends many runs at once.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::{TimedOut, wait_until};
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::{STARTUP_TIMEOUT, repetitions, seconds};

use super::reports::{Missed, is_alerting};
use super::single_server::{SingleServer, in_seconds};

const JOBS: usize = 200;

/// A run's result gives it an execution after all, so it must come later than a wrong catch-up would.
const RUN_SECONDS: u64 = 40;

/// Runs that have reached the agent have no execution yet, and must not be started again.
pub fn crash_in_a_burst(cluster: &Cluster) -> Result<()> {
    // With less CPU, the burst lasts long enough to be interrupted.
    let limited = "        resources: {limits: {cpu: 200m}}\n        volumeMounts:\n";
    let server = SingleServer::start(cluster, &MANIFEST_WITH_VOLUMES.replace("        volumeMounts:\n", limited))?;
    server.start_agents(1)?;
    let crashes = repetitions(1, 10);
    let (mut repeated, mut lost, mut outcomes) = (Vec::new(), Vec::new(), BTreeMap::<_, usize>::new());
    for crash in 0..crashes {
        let names: Vec<_> = (0..JOBS).map(|number| format!("burst{crash}-{number:03}")).collect();
        let missed = interrupt_burst(&server, &names)?;
        for name in &names {
            match server.starts(name).len() {
                0 => lost.push((name.clone(), missed.outcomes(name) == ["unknown"] && is_alerting(&server.servers)?)),
                1 => {}
                _ => repeated.push(name.clone()),
            }
            missed.outcomes(name).into_iter().for_each(|outcome| *outcomes.entry(outcome.to_owned()).or_default() += 1);
            server.api()?.delete(name)?;
        }
    }
    Row::new(cluster, &format!("dkron is killed while it sends {JOBS} runs"), "none runs twice; a lost one is alerted")
        .measure("crashes", crashes)
        .measure("listed", format!("{outcomes:?}"))
        .measure("never ran", lost.len())
        .check(outcomes.contains_key("caughtUp"), "no crash interrupted a burst")
        .check(repeated.is_empty(), &format!("ran twice: {repeated:?}"))
        .check(
            lost.iter().all(|(_, is_alerted)| *is_alerted),
            &format!("never ran, with or without an alert: {lost:?}"),
        )
        .finish()
}

/// Returns the report once every run has been decided.
fn interrupt_burst(server: &SingleServer<'_>, names: &[String]) -> Result<Missed> {
    let (api, due) = (server.api()?, in_seconds(20));
    for name in names {
        let mut job = Job::new(name, Schedule::At(due), RUN_SECONDS, &Tag::agent()).definition(server.ledger.address);
        job["concurrency"] = json!("allow");
        api.save(&job)?;
    }
    ensure!(in_seconds(0) < due, "the jobs were only complete after they were due");
    let dkron = server.servers.find_dkron_process(&server.servers.get("dkron-0")?)?.parse()?;
    let started = || server.ledger.runs().iter().filter(|run| run.started >= seconds(due)).count();
    wait_until("a part of the burst", STARTUP_TIMEOUT, || Ok((started() >= JOBS / 4).then_some(())))?;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(dkron), nix::sys::signal::SIGKILL).context("killing dkron")?;

    let is_decided = |missed: &Missed| {
        let is_settled = |name: &String| match missed.outcomes(name)[..] {
            [] => api.get(name).is_ok_and(|job| job["success_count"] == 1),
            [outcome, ..] => !["waiting", "claimed"].contains(&outcome),
        };
        names.iter().all(is_settled)
    };
    // A run that is neither listed nor finished by then shows up in the checks.
    let mut missed = server.await_report(is_decided)?;
    if !is_decided(&missed) {
        missed = server.await_report(is_decided)?;
    }
    let has_started = |name: &String| missed.outcomes(name) != ["caughtUp"] || !server.starts(name).is_empty();
    match wait_until("the catch-ups to reach the ledger", STARTUP_TIMEOUT, || {
        Ok(names.iter().all(has_started).then_some(()))
    }) {
        Err(error) if !error.is::<TimedOut>() => Err(error),
        _ => Ok(missed),
    }
}
