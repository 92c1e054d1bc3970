//! Tests the runs that dkron drops although no pod has failed.

use anyhow::Result;
use serde_json::{Value, json};
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{run_cli, sleep_until};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::reports::Status;
use super::single_server::{SingleServer, await_checks, daily, in_seconds, on_an_agent, once, rfc_3339};

fn shell(command: &str) -> Value {
    json!({"executor": "shell", "executor_config": {"shell": "true", "command": command}})
}

pub fn child_of_a_retried_parent(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let due = in_seconds(NEW_JOB_DELAY);
    let mut parent = shell("[ -e /tmp/tried ] || { echo >/tmp/tried; exit 1; }");
    parent["retries"] = json!(1);
    server.save_with("export", &daily(due), &parent)?;
    server.save_with("invoice", "", &json!({"parent_job": "export"}))?;
    server.wait_for_successes("export", 1, due)?;
    let missed = server.await_report(|missed| missed.outcomes("invoice") == ["caughtUp"])?;
    let causes: Vec<_> = missed.misses.iter().map(|miss| format!("{} {}", miss.job, miss.cause)).collect();
    Row::new(cluster, "a parent succeeds on its retry", "the child is caught up")
        .check(server.starts("invoice").len() == 1, "the child did not start exactly once")
        .check(causes == ["invoice parentRetried"], &format!("listed {:?}", missed.misses))
        .finish()
}

pub fn disabled_at_the_due_time(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let (api, due) = (server.api()?, in_seconds(NEW_JOB_DELAY + 20));
    server.save("refund", &once(due))?;
    server.save_with("report", &daily(due), &json!({"timezone": ""}))?;
    for time in [due - 20, due + 20] {
        sleep_until(seconds(time))?;
        ["refund", "report"].into_iter().try_for_each(|job| api.toggle(job).map(drop))?;
    }
    await_checks(|| {
        let list = run_cli(&server.servers, &["jobs", "list"])?.ok()?.stdout;
        let findings = Status::read_findings(&server.servers)?;
        Ok(Row::new(cluster, "two jobs are disabled at their time", "the one-off is reported; the next run is known")
            .check(findings.iter().any(|it| it.code == "DKHA-619" && it.is_only_about("refund")), "no finding")
            .check(list.contains(&rfc_3339(due + 86_400)), &list))
    })?
    .finish()
}

/// dkron keeps a parent's output in `/v1/busy` while its child runs, and that route fails above 4 MiB.
pub fn large_outputs(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let (api, due) = (server.api()?, in_seconds(NEW_JOB_DELAY));
    for number in 10..30 {
        let (parent, mut child) = (format!("loud-{number}"), shell("sleep 100"));
        server.save_with(&parent, &daily(due + number / 5), &shell("printf %0300000d 0"))?;
        child["parent_job"] = json!(parent);
        server.save_with(&format!("child-{number}"), "", &child)?;
    }
    server.save_with("late", &daily(due + 15), &json!({"tags": on_an_agent()}))?;
    server.save_with("forbid", &daily(due + 15), &json!({"concurrency": "forbid"}))?;
    sleep_until(seconds(due + 16))?;
    server.start_agents(1)?;
    wait_until("the catch-up", STARTUP_TIMEOUT, || Ok(server.starts("late").pop()))?;
    let was_failing = api.busy().is_err();
    sleep_until(seconds(due + 100))?;
    let missed = server.await_report(|missed| missed.outcomes("forbid") == ["caughtUp"])?;
    let causes: Vec<_> = missed.misses.iter().map(|miss| format!("{} {}", miss.job, miss.cause)).collect();
    let mut row = Row::new(cluster, "`/v1/busy` fails for 90 s", "other jobs are caught up meanwhile");
    // The fake dkron has no size limit.
    if cluster.assets.is_real_dkron {
        row = row
            .check(was_failing, "the catch-up came only when `/v1/busy` worked")
            .check(causes == ["forbid overlapUnchecked", "late noNode"], &format!("listed {:?}", missed.misses));
    }
    row.check(["late", "forbid"].map(|job| server.starts(job).len()) == [1, 1], "a job did not start once").finish()
}
