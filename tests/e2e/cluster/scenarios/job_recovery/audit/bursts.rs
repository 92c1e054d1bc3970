//! Tests a crash of dkron, or of its container, while it sends many runs at once.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::{TimedOut, pause, wait_until, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::Cluster;
use crate::diagnostics;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{runs_of, sleep_until};
use crate::scenarios::{STARTUP_TIMEOUT, repetitions, seconds};

use super::reports::{Missed, is_alerting};
use super::single_server::{AUDIT_TIMEOUT, SingleServer, in_seconds, poll_until};
use super::{NEW_JOB_DELAY, join};

const JOBS: usize = 200;

/// A run's result gives it an execution after all, so it must come later than a wrong catch-up would.
const RUN_SECONDS: u64 = 40;

/// Runs that have reached the agent have no execution yet, and must not be started again.
pub fn crash_in_a_burst(cluster: &Cluster) -> Result<()> {
    const MAX_EXTRA_CRASHES: usize = 3;
    // With less CPU, the burst lasts long enough to be interrupted.
    let limited = "        resources: {limits: {cpu: 200m}}\n        volumeMounts:\n";
    let server = SingleServer::start(cluster, &MANIFEST_WITH_VOLUMES.replace("        volumeMounts:\n", limited))?;
    server.start_agents(1)?;
    let (wanted, mut crashes) = (repetitions(1, 10), 0);
    let (mut repeated, mut lost, mut outcomes) = (Vec::new(), Vec::new(), BTreeMap::<_, usize>::new());
    // On a fast machine, dkron may have sent every run before the kill arrives.
    while crashes < wanted || (!outcomes.contains_key("caughtUp") && crashes < MAX_EXTRA_CRASHES + wanted) {
        crashes += 1;
        let names: Vec<_> = (0..JOBS).map(|number| format!("burst{crashes}-{number:03}")).collect();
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
    let (api, due) = (server.api()?, in_seconds(20 + NEW_JOB_DELAY));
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

pub fn leader_killed_in_a_burst(cluster: &Cluster) -> Result<()> {
    overlap_tries(cluster, seconds(45), || kill_leader(cluster, 3))
}

pub fn only_server_killed_in_a_burst(cluster: &Cluster) -> Result<()> {
    overlap_tries(cluster, seconds(45), || kill_leader(cluster, 1))
}

/// Each crash gets a new cluster, because the kubelet would wait longer and longer to restart one container. Most of the
/// time is spent waiting for the audit, so the crashes overlap.
pub fn overlap_tries(cluster: &Cluster, interval: Duration, crash: impl Fn() -> Result<()> + Sync) -> Result<()> {
    let results = thread::scope(|scope| {
        let begin = |_| {
            let thread = scope.spawn(|| {
                let result = crash();
                if result.is_err() {
                    // The suite only knows the namespaces of the scenario's own thread.
                    let _ = diagnostics::save(cluster, "crashes");
                }
                cluster.delete_scenario_namespaces();
                result
            });
            pause(interval).map(|()| thread)
        };
        let threads: Vec<_> = (0..repetitions(1, 10)).map(begin).collect();
        threads.into_iter().map(|thread| join(thread?)).collect::<Vec<_>>()
    });
    results.into_iter().collect()
}

/// The jobs run on the servers, so the leader's container takes the only record of some starts with it.
fn kill_leader(cluster: &Cluster, replicas: usize) -> Result<()> {
    let SingleServer { servers, ledger } = SingleServer::start_with_replicas(cluster, MANIFEST_WITH_VOLUMES, replicas)?;
    let leader = servers.leader_address()?;
    let wrapper = servers.find_process(&servers.leader()?.name, "ha-init\0run")?.parse()?;
    // The sidecar copies the log every 5 s from its first heartbeat. The burst must fall between two copies.
    let due = in_seconds(NEW_JOB_DELAY + 2);
    let names: Vec<_> = (0..120).map(|number| format!("job-{number:03}")).collect();
    for name in &names {
        let job = Job::new(name, Schedule::At(due), 0, &Tag::server()).over_http().allow_overlap();
        pod_client::jobs::send(leader, &job.definition(ledger.address))?;
    }
    sleep_until(seconds(due - 1))?;
    let has_begun = || Ok((ledger.runs().len() >= names.len() / 12).then_some(()));
    wait_until_with("a part of the burst", STARTUP_TIMEOUT, Duration::from_millis(2), has_begun)?;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(wrapper), nix::sys::signal::SIGKILL).context("killing PID 1")?;

    let with_starts =
        |count| names.iter().filter(|name| runs_of(&ledger, name).len().min(2) == count).collect::<Vec<_>>();
    let silent =
        |missed: &Missed| with_starts(0).into_iter().filter(|name| !missed.has_alerted_for(name)).collect::<Vec<_>>();
    let is_settled = |missed: &Missed| {
        let is_pending = missed.misses.iter().any(|miss| ["waiting", "claimed"].contains(&&*miss.outcome.state));
        missed.is_checked_until(seconds(due) + AUDIT_TIMEOUT) && !is_pending && silent(missed).is_empty()
    };
    sleep_until(seconds(due) + AUDIT_TIMEOUT)?;
    let missed = poll_until(AUDIT_TIMEOUT, || Missed::read(&servers), is_settled)?;
    let count = |state| missed.misses.iter().filter(|miss| miss.outcome.state == state).count();
    let scenario = format!("the container of the leader of {replicas} is killed while 120 jobs start on the servers");
    Row::new(cluster, &scenario, "none runs twice; a lost one is alerted")
        .measure("caught up", count("caughtUp"))
        .measure("unknown", count("unknown"))
        .measure("never ran", with_starts(0).len())
        .check(!missed.misses.is_empty(), "the crash did not interrupt the burst")
        .check(with_starts(2).is_empty(), &format!("ran twice: {:?}", with_starts(2)))
        .check(silent(&missed).is_empty(), &format!("lost without an alert: {:?}", silent(&missed)))
        .check(is_settled(&missed), "the audit has not decided every run")
        .check(with_starts(0).is_empty() || is_alerting(&servers)?, "no alert fires")
        .finish()
}
