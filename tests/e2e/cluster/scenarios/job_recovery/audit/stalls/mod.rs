//! Tests that no job stops in silence: it runs again or is reported, and a healthy run is left alone.

mod alerts;
mod causes;

use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::names::port::SIDECAR;
use dkron_ha::job_runs::overview::response::{BlockCause, JobsStatus};
use serde_json::{Value, json};
use test_support::wait::{TimedOut, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;
use test_support::{http, pod_client};

use crate::scenarios::job_recovery::{run_cli, wait_for_unfinished_execution};
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::{Server, Servers};

use super::reports::Status;
use super::single_server::POLL_INTERVAL;

pub use alerts::{long_run_outlasts_a_leader, long_run_with_children_or_retries, overdue_job};
pub use causes::{
    daemon_left_behind, far_agent_loses_a_result, far_agent_outlasts_a_leader, plain_agent_is_drained, plugin_killed,
    vanished_in_a_drain,
};

/// The `forbid` job of each scenario.
const JOB: &str = "sync";

/// A stalled job must run again, or an alert's condition must hold, within this time.
const LIMIT: Duration = seconds(120);

const TIMEOUT: Duration = seconds(160);

/// [`JOB`] as a shell job that is due every 5 s. Its runs execute `prelude`, and then last until [`end_runs`].
fn held_job(ledger: &Ledger, target: &Tag, prelude: &str) -> Value {
    let mut job = Job::new(JOB, Schedule::Every { period: 5, offset: 0 }, 0, target).definition(ledger.address);
    let get = format!("wget -qO- http://{}", ledger.address);
    job["executor_config"]["command"] =
        json!(format!("id=$({get}/start/{JOB}); {prelude} until [ -e /tmp/end ]; do sleep 0.5; done; {get}/end/$id"));
    job
}

fn expecting_30_seconds(mut job: Value) -> Value {
    job["metadata"] = json!({"dkron-ha.io/expected-duration": "30s"});
    job
}

/// Saves [`JOB`], and waits for its first run. Returns the agent that has it, whose pod is in `home`.
fn start_run(servers: &Servers<'_>, home: &Servers<'_>, job: &Value) -> Result<Server> {
    pod_client::jobs::send(wait_for_leader(servers)?, job)?;
    let node = wait_for_unfinished_execution(servers, JOB)?;
    home.list_agents()?.into_iter().find(|agent| agent.name == node).with_context(|| format!("{node} is no agent"))
}

/// Lets the current run of a [`held_job`] on this agent end, and all later ones.
fn end_runs(home: &Servers<'_>, agent: &Server) -> Result<()> {
    home.run_kubectl(&["exec", &agent.name, "-c=dkron", "--", "sh", "-c", ": > /tmp/end"]).map(drop)
}

/// Returns how long after the Unix time `since` the condition held, or `None` after [`TIMEOUT`]. A timeout is no error,
/// so that a scenario's checks show everything that is wrong.
fn time_until(since: Duration, mut is_met: impl FnMut() -> Result<bool>) -> Result<Option<Duration>> {
    let timeout = (since + TIMEOUT).saturating_sub(unix_time());
    match wait_until_with("a condition", timeout, POLL_INTERVAL, || Ok(is_met()?.then(unix_time))) {
        Err(error) if error.is::<TimedOut>() => Ok(None),
        result => Ok(Some(result?.saturating_sub(since))),
    }
}

/// What `status` says about the jobs. It is empty while there is no leader.
fn jobs_status(servers: &Servers<'_>) -> Result<JobsStatus> {
    let status = run_cli(servers, &["status", "-o", "json"])?.json().unwrap_or_default();
    Ok(serde_json::from_value::<Option<_>>(status["clusters"][0]["jobs"].clone())?.unwrap_or_default())
}

fn block_cause(servers: &Servers<'_>) -> Result<Option<BlockCause>> {
    Ok(jobs_status(servers)?.blocked.iter().find(|blocked| blocked.job == JOB).map(|blocked| blocked.cause))
}

/// Whether the condition of `DkronJobBlocked` holds.
fn is_blocked_alerting(servers: &Servers<'_>) -> Result<bool> {
    let metrics = http::get((wait_for_leader(servers)?, SIDECAR), "/metrics", STARTUP_TIMEOUT)?.body;
    Ok(metrics.lines().any(|line| line.strip_prefix("dkron_ha_label_jobs_blocked ").is_some_and(|count| count != "0")))
}

fn runs_too_long(servers: &Servers<'_>) -> Result<bool> {
    Ok(Status::read_findings(servers)?.iter().any(|finding| finding.code == "DKHA-623" && finding.is_only_about(JOB)))
}
