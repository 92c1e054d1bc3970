//! Tests an application that saves its jobs again while its agents are replaced or missing.

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{events, sleep_until};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::reports::{DECISION_DELAY, Missed, is_alerting};
use super::single_server::{SingleServer, daily, in_seconds, on_an_agent, once, with_flags};

/// A one-off job that has run and deleted itself comes back without a trace of that run, and its agent is gone.
pub fn one_offs_saved_again(cluster: &Cluster) -> Result<()> {
    /// A job is due in each of these seconds. They must include the moment at which an agent leaves.
    const SPAN: u64 = 45;
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    server.start_agents(2)?;
    let first_due = in_seconds(25);
    let jobs: Vec<_> = (0..SPAN).map(|number| (format!("mail-{number:02}"), first_due + number)).collect();
    let fields = json!({"tags": on_an_agent(), "ephemeral": true});
    let save = |(name, due): &(String, u64)| server.save_with(name, &once(*due), &fields);
    jobs.iter().try_for_each(save)?;
    sleep_until(seconds(first_due + 1))?;
    server.servers.run_kubectl(&["rollout", "restart", "deployment/dkron-agent"])?;
    // Each job comes back right after its run, so that the audit rarely sees it missing.
    for job in &jobs {
        sleep_until(seconds(job.1 + 1))?;
        save(job)?;
    }
    server.wait_for_audit(seconds(first_due + SPAN) + DECISION_DELAY)?;
    let missed = Missed::read(&server.servers)?;
    let starts: Vec<_> = jobs.iter().map(|(name, _)| server.starts(name).len()).collect();
    Row::new(cluster, "one-off jobs are saved again while the agents are replaced", "each runs once")
        .measure("starts", format!("{starts:?}"))
        .check(starts.iter().all(|count| *count == 1), &format!("listed {:?}", missed.misses))
        .finish()
}

/// dkron's line about the missing node outlasts any edit. It must also work at a log level that hides the other lines.
pub fn edited_without_a_node(cluster: &Cluster) -> Result<()> {
    const JOBS: [&str; 4] = ["recreated-early", "retagged-early", "recreated-late", "retagged-late"];
    let server = SingleServer::start(cluster, &with_flags(MANIFEST_WITH_VOLUMES, &["--log-level=warn"])?)?;
    let (servers, api) = (&server.servers, server.api()?);
    let due = in_seconds(NEW_JOB_DELAY);
    for job in JOBS {
        server.save(job, &daily(due))?;
        api.run(job)?;
        server.save_with(job, &daily(due), &json!({"tags": {"worker": "old:1"}}))?;
    }
    let edit = |job: &&str| {
        if job.starts_with("recreated") {
            api.delete(job)?;
        }
        server.save_with(job, &daily(due), &json!({"tags": on_an_agent()}))
    };
    ensure!(unix_time() < seconds(due), "the jobs were only complete after they were due");
    sleep_until(seconds(due + 2))?;
    JOBS[..2].iter().try_for_each(edit)?;
    server.await_report(|missed| JOBS.iter().all(|job| !missed.of(job).is_empty()))?;
    JOBS[2..].iter().try_for_each(edit)?;
    server.start_agents(1)?;

    let is_caught_up = |missed: &Missed, job| missed.outcomes(job) == ["caughtUp"] && server.starts(job).len() == 2;
    let missed = server.await_report(|missed| JOBS.iter().all(|job| is_caught_up(missed, job)))?;
    let reported_at = wait_until("the Event RunsMissed", STARTUP_TIMEOUT, || {
        Ok(events(servers, "RunsMissed")?.iter().map(|event| event.time).min())
    })?;
    let delay = reported_at.saturating_sub(seconds(due));
    let log = servers.run_kubectl(&["logs", "dkron-0", "-c", "dkron"])?.stdout;
    let is_info = |line: &&str| line.contains("level=info") && line.contains(" node=");
    Row::new(cluster, "jobs without a node are recreated and retagged", "reported <= 20 s; each is caught up once")
        .measure_time("from the due time to the Event", delay)
        .at_most(delay, seconds(20), "reporting a run without a node")
        .check(JOBS.iter().all(|job| is_caught_up(&missed, job)), &format!("listed {:?}", missed.misses))
        .check(!is_alerting(servers)?, "an alert fires")
        .check(log.contains("no target nodes") && log.lines().filter(is_info).count() == 0, "the log has other lines")
        .finish()
}
