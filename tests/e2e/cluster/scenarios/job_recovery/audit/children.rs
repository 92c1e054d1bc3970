//! Tests the children that dkron does not start although their parent has succeeded.

use anyhow::Result;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::STARTUP_TIMEOUT;
use crate::scenarios::job_recovery::{Crash, run_cli, runs_of, wait_for_unfinished_execution};

use super::NEW_JOB_DELAY;
use super::reports::{Status, is_alerting};
use super::single_server::{SingleServer, await_checks, daily, in_seconds, with_flags};

/// dkron stores the parent's result, fails to notify, and gives up before it has started the child.
pub fn failed_notification(cluster: &Cluster) -> Result<()> {
    let flags = ["--webhook-endpoint=http://127.0.0.1:9/", "--webhook-payload=done"];
    let server = SingleServer::start(cluster, &with_flags(MANIFEST_WITH_VOLUMES, &flags)?)?;
    let due = in_seconds(NEW_JOB_DELAY);
    server.save("extract", &daily(due))?;
    server.save_with("load", "", &json!({"parent_job": "extract"}))?;
    server.wait_for_successes("extract", 1, due)?;
    let missed =
        server.await_report(|missed| missed.outcomes("load") == ["caughtUp"] && !server.starts("load").is_empty())?;
    let starts = ["extract", "load"].map(|job| server.starts(job).len());
    let causes: Vec<_> = missed.misses.iter().map(|miss| format!("{} {}", miss.job, miss.cause)).collect();
    Row::new(cluster, "the notification about a parent's success fails", "the child is caught up")
        .check(starts == [1, 1], &format!("the parent and the child started {starts:?} times"))
        .check(causes == ["load followUpFailed"], &format!("listed {:?}", missed.misses))
        .finish()
}

/// The parents outlive dkron, so their commands succeed, but their results reach no server.
pub fn lost_result(cluster: &Cluster) -> Result<()> {
    const PARENTS: [&str; 2] = ["allow", "forbid"];
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let servers = &server.servers;
    let due = in_seconds(20);
    for name in PARENTS {
        let mut parent = Job::new(name, Schedule::At(due), 20, &Tag::server());
        parent.forbid = name == "forbid";
        pod_client::jobs::send(server.api()?.server, &parent.definition(server.ledger.address))?;
        server.save_with(&format!("child-of-{name}"), "", &json!({"parent_job": name}))?;
    }
    PARENTS.into_iter().try_for_each(|job| wait_for_unfinished_execution(servers, job).map(drop))?;
    wait_until("both commands", STARTUP_TIMEOUT, || Ok((server.ledger.runs().len() == 2).then_some(())))?;
    Crash::Process.cause(servers, &servers.get("dkron-0")?)?;

    let all = ["allow", "child-of-allow", "forbid", "child-of-forbid"];
    let missed = server.await_report(|missed| all.iter().all(|job| !missed.of(job).is_empty()))?;
    await_checks(|| {
        let status = run_cli(servers, &["status"])?.stdout;
        let is_warning =
            Status::read_findings(servers)?.iter().any(|finding| finding.problem.contains("4 jobs may have lost"));
        Ok(Row::new(cluster, "dkron crashes while two parents run on it", "both are unknown, with their children")
            .check(
                PARENTS.iter().all(|job| runs_of(&server.ledger, job).iter().all(|run| run.ended)),
                "a parent failed",
            )
            .check(server.ledger.runs().len() == 2, "dkron-ha has started a job")
            .check(all.iter().all(|job| missed.outcomes(job) == ["unknown"]), &format!("listed {:?}", missed.misses))
            .check(is_warning && !status.contains("no run was lost"), &format!("`status` says:\n{status}"))
            .check(is_alerting(servers)?, "no alert fires"))
    })?
    .finish()
}
