//! `dkron-ha jobs run JOB`: starts one run of a job.
//!
//! The command makes sure that the job may start, asks the leader's dkron to run it, and waits until a new execution
//! appears. If the job has lost a run, it then tells the sidecar, which notes the start in the list of missed runs.

use std::pin::pin;
use std::time::Duration;

use anyhow::{bail, ensure};
use hyper::StatusCode;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::missed;
use super::named_job::{describe, read_job, require_status};
use super::request::{CheckedRuns, POLL_INTERVAL, Posted, wait_until_checked};
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::{announce_cluster, find_leader_pod};
use crate::cli::exit::describe_error;
use crate::cli::terminal::text_wrap::printable;
use crate::common::diagnostics::{JOB_NOT_AVAILABLE, RUN_IN_PROGRESS};
use crate::common::job_error::JobError;
use crate::dkron::types::{Execution, Job};
use crate::dkron::{Dkron, if_found};
use crate::job_definitions::restore_mark::Mark;
use crate::job_runs::activity::{Activity, Overlap};
use crate::job_runs::overview::response::JobsStatus;
use crate::job_runs::requests::Action;

/// How long to wait for a run to start. dkron tries an unreachable node for 47 s.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for the sidecar to record a start in the list of missed runs.
const RECORD_TIMEOUT: Duration = Duration::from_secs(40);

pub struct Start {
    pub message: String,
    pub job: Job,
    /// `None` if the job's executions are gone.
    pub execution: Option<Execution>,
}

/// Starts one run of a job, and returns once dkron has recorded its start. It does not wait for the end.
pub async fn run(client: &Client, set: Option<&str>, name: &str, force: bool) -> anyhow::Result<Start> {
    let mut start = Box::pin(start(client, set, name, force)).await?;
    let dispatched_at = start.execution.as_ref().map(Execution::dispatched_at);
    if let Err(error) = Box::pin(record(client, set, name, dispatched_at)).await {
        start.message =
            format!("{}\nThe list of missed runs may not show this start: {}", start.message, describe_error(&error));
    }
    Ok(start)
}

/// Has the leader's sidecar record the start, if the job has lost a run or may have.
async fn record(client: &Client, set: Option<&str>, name: &str, at: Option<Timestamp>) -> anyhow::Result<()> {
    let deadline = Instant::now() + RECORD_TIMEOUT;
    if !timeout_at(deadline, missed::read(client, set, None)).await??.has_open_run_of(name) {
        return Ok(());
    }
    let leader = timeout_at(deadline, find_leader_pod(client, set)).await??;
    let CheckedRuns { leader, until } =
        timeout_at(deadline, Box::pin(wait_until_checked(client, set, leader))).await??;
    let action = Action::Record { job: name.into() };
    let mut posted = Posted::new(client, set, leader, at.unwrap_or(until), action);
    let reply = async {
        while Box::pin(posted.poll()).await?.is_none() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    let result = timeout_at(deadline, reply).await;
    posted.withdraw().await;
    result?
}

/// Starts a run, unless the job is disabled, no scheduler is running, or a `forbid` job may still have a run.
async fn start(client: &Client, set: Option<&str>, name: &str, force: bool) -> anyhow::Result<Start> {
    let pod = find_leader_pod(client, set).await?;
    announce_cluster(client, &pod)?;
    let leader = PodProxy::to_dkron(client, &pod);
    let dkron = Dkron(&leader);
    let job = read_job(client, &dkron, name).await?;
    let status = format!("`dkron-ha status -n {}`", client.default_namespace());
    if Mark::of(&job).is_some_and(Mark::is_waiting) {
        let detail = format!("{name} forbids overlapping runs, and an earlier run may be alive; wait, or see {status}");
        bail!(JobError::new(RUN_IN_PROGRESS, detail));
    }
    let state = if job.is_paused() { "paused; resume" } else { "disabled; enable" };
    ensure!(!job.disabled, JobError::new(JOB_NOT_AVAILABLE, format!("{name} is {state} it first")));
    let is_stopped = dkron.is_scheduler_running().await? == Some(false);
    ensure!(!is_stopped, JobError::new(JOB_NOT_AVAILABLE, format!("the scheduler is not running; see {status}")));

    let before = dkron.executions(name).await?;
    if job.forbids_overlap() {
        // dkron's own records miss a retry whose dispatching server has restarted, so the sidecar is asked too. With
        // `force`, a source that does not answer counts as knowing no run.
        let from_sidecar = require_status(client, &pod).await;
        let from_sidecar = from_sidecar.or_else(|error| force.then(JobsStatus::default).ok_or(error))?;
        let unfinished = &from_sidecar.unfinished();
        let dispatched = dkron.dispatched_executions().await.ok().or(force.then(Vec::new));
        let activity = Activity { dispatched: dispatched.as_deref(), unfinished };
        if let Some(overlap) = activity.prevents_start(name, &before, &dkron.own_tags().await?) {
            let reason = match overlap {
                Overlap::Dispatched(run) | Overlap::WithoutResult(run) => format!("{} is unfinished", describe(run)),
                Overlap::SeenRunning => "a run is still active in its container".into(),
                Overlap::Blocked => "an unfinished execution blocks it".into(),
                Overlap::Unknown => "dkron fails to list its runs (pass --force if you know that it has none)".into(),
            };
            let detail = format!(
                "{name} forbids overlapping runs, and {reason}; wait for it, end it with `dkron-ha jobs stop`, or see {status}"
            );
            bail!(JobError::new(RUN_IN_PROGRESS, detail));
        }
    }

    request_run(&dkron, name, job, &before).await
}

/// Asks dkron to run the job, and waits for an execution that is not among those from `before`. dkron answers the
/// request only when the run has ended, so the executions are polled while the request is open.
async fn request_run(
    dkron: &Dkron<'_, PodProxy<'_>>,
    name: &str,
    job: Job,
    before: &[Execution],
) -> anyhow::Result<Start> {
    let mut request = pin!(dkron.run_job(name));
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let response = timeout(POLL_INTERVAL, &mut request).await.ok();
        let Some(executions) = if_found(dkron.executions(name).await)? else {
            // dkron deletes an ephemeral job after its run.
            return Ok(Start { message: format!("started {name}, which no longer exists"), job, execution: None });
        };
        if let Some(started) = executions.iter().find(|execution| !before.iter().any(|old| old.is_same(execution))) {
            let message = format!("started {name} on {}", printable(&started.node_name));
            return Ok(Start { message, job, execution: Some(started.clone()) });
        }
        let advice = "check the job's executions before you try again, because the run may still start";
        let detail = match response {
            Some(Ok(StatusCode::NOT_FOUND)) => "no live node has the job's tags".into(),
            Some(Err(error)) => format!("{error}; {advice}"),
            None if Instant::now() < deadline => continue,
            _ => format!("dkron has recorded no new execution; {advice}"),
        };
        bail!(JobError::new(JOB_NOT_AVAILABLE, format!("{name}: {detail}")));
    }
}
