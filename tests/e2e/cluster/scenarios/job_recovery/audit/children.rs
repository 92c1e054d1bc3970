//! Tests the children that dkron does not start although their parent has succeeded, or starts late.

use anyhow::Result;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{Crash, run_cli, runs_of, sleep_until, wait_for_unfinished_execution};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::reports::{DECISION_DELAY, Missed, Status, is_alerting};
use super::single_server::{SingleServer, await_checks, daily, in_seconds, on_an_agent, with_flags};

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

/// The parents are killed with dkron, and nothing records how far they have come.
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
                PARENTS.iter().all(|job| runs_of(&server.ledger, job).iter().all(|run| !run.ended)),
                "a parent has outlived dkron",
            )
            .check(server.ledger.runs().len() == 2, "dkron-ha has started a job")
            .check(all.iter().all(|job| missed.outcomes(job) == ["unknown"]), &format!("listed {:?}", missed.misses))
            .check(
                is_warning && status.contains("Missed:") && !status.contains("no run was lost"),
                &format!("`status` says:\n{status}"),
            )
            .check(is_alerting(servers)?, "no alert fires"))
    })?
    .finish()
}

/// Starts a server whose `webhook` or `pre-webhook` is `endpoint`, which takes `delay` seconds to answer.
fn with_slow_hook<'c>(cluster: &'c Cluster, hook: &str, endpoint: &Ledger, delay: u64) -> Result<SingleServer<'c>> {
    let flags =
        [&*format!("--{hook}-endpoint=http://{}/run/hook/{delay}", endpoint.address), &format!("--{hook}-payload=run")];
    SingleServer::start(cluster, &with_flags(MANIFEST_WITH_VOLUMES, &flags)?)
}

/// dkron calls the pre-webhook twice before it stores a result, so a round of the audit passes the run's end first. By
/// then, the agent for the child and for the retry is gone.
pub fn late_results(cluster: &Cluster) -> Result<()> {
    let endpoint = Ledger::start(CONTROL_PLANE_IP)?;
    let server = with_slow_hook(cluster, "pre-webhook", &endpoint, 12)?;
    server.start_agents(1)?;
    let due = in_seconds(NEW_JOB_DELAY);
    server.save("extract", &daily(due))?;
    server.save_with("load", "", &json!({"parent_job": "extract", "tags": on_an_agent()}))?;
    let failing = json!({"retries": 1, "tags": on_an_agent(), "executor": "shell", "executor_config": {"shell": "true", "command": "exit 1"}});
    server.save_with("retried", &daily(due), &failing)?;
    sleep_until(seconds(due + 2))?;
    server.servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=0"])?;
    server.servers.run_kubectl(&[
        "delete",
        "pods",
        "--selector=app=dkron-agent",
        "--grace-period=1",
        "--ignore-not-found",
    ])?;
    server.await_report(|missed| missed.misses.len() >= 2)?;
    server.start_agents(1)?;
    let is_caught_up = |missed: &Missed| ["load", "retried"].iter().all(|job| missed.outcomes(job) == ["caughtUp"]);
    let missed = server.await_report(|missed| {
        missed.misses.is_empty() || (is_caught_up(missed) && !server.starts("load").is_empty())
    })?;
    let starts = ["extract", "load"].map(|job| server.starts(job).len());
    Row::new(cluster, "results are stored 24 s late, and a child and a retry have no node", "both are caught up")
        .check(is_caught_up(&missed), &format!("listed {:?}", missed.misses))
        .check(starts == [1, 1], &format!("the parent and the child started {starts:?} times"))
        .finish()
}

/// A `forbid` job is due again after its end, while dkron sends the notification that comes before its child.
pub fn skip_during_a_notification(cluster: &Cluster) -> Result<()> {
    let endpoint = Ledger::start(CONTROL_PLANE_IP)?;
    let server = with_slow_hook(cluster, "webhook", &endpoint, 15)?;
    let due = in_seconds(NEW_JOB_DELAY).next_multiple_of(10);
    server.save_with("extract", &format!("{},{}", due % 60, daily(due + 5)), &json!({"concurrency": "forbid"}))?;
    server.save_with("load", "", &json!({"parent_job": "extract"}))?;
    server.wait_for_audit(seconds(due) + DECISION_DELAY)?;
    let missed = Missed::read(&server.servers)?;
    let starts = ["extract", "load"].map(|job| server.starts(job).len());
    Row::new(cluster, "a forbid job is due between its end and its child's start", "nothing is reported or started")
        .check(missed.misses.is_empty(), &format!("listed {:?}", missed.misses))
        .check(starts == [1, 1], &format!("the parent and the child started {starts:?} times"))
        .finish()
}
