//! `dkron-ha jobs unblock`: lets a `forbid` job run again, although dkron has no result for an earlier run.
//!
//! A job with `concurrency: forbid` can be stuck in two ways. dkron may have an execution that never got its result,
//! and then [`ask_sidecar`] has it closed, which records it as failed. Or dkron-ha has disabled the job with a [`Mark`]
//! until an earlier run has ended. The sidecar ends that wait too, and [`remove_mark`] does where the sidecar cannot.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use tokio::time::{sleep, timeout};

use super::leader::Leader;
use super::named_job::{describe, read_job, require_status};
use super::request::{POLL_INTERVAL, annotate};
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::{announce_cluster, find_leader_pod};
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::terminal::text_wrap::printable;
use crate::common::diagnostics::{JOB_BLOCKED, RUN_IN_PROGRESS};
use crate::common::job_error::JobError;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{annotation, injected};
use crate::common::text::count_of;
use crate::dkron::types::{Execution, Job, Work};
use crate::dkron::{Dkron, Written};
use crate::job_backup::restore::Target as _;
use crate::job_definitions::restore_mark::{self, Mark};
use crate::job_runs::earlier_runs::{ForbidJob, Obstacle};
use crate::job_runs::overview::response::{JobsStatus, SchedulerState, UnblockRequest};

const FORCE_ADVICE: &str = "pass --force if you know that the run has ended";

/// How long to wait for the sidecar to close the executions.
const UNBLOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// All requests share one annotation, so a command that runs at the same time can overwrite this one's.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);

/// Closes the unfinished executions of a job, ends its wait for an earlier run, and returns a message.
///
/// The CLI cannot reach dkron's gRPC port, so it annotates the leader's pod, whose sidecar then makes the call.
pub async fn unblock(client: &Client, set: Option<&str>, name: &str, force: bool) -> anyhow::Result<String> {
    let pod = find_leader_pod(client, set).await?;
    announce_cluster(client, &pod)?;
    let leader = PodProxy::to_dkron(client, &pod);
    let dkron = Dkron(&leader);
    let job = read_job(client, &dkron, name).await?;
    let stored = dkron.executions_with_causes(name).await?;
    let status = fetch_jobs_status(client, &pod).await.unwrap_or_default();

    if let Some(execution) = dkron.dispatched_executions().await?.iter().find(|execution| execution.job_name == name) {
        let cause = status.blocked.iter().find(|blocked| blocked.job == name).map_or_else(
            || format!("wait for it, or see `dkron-ha status -n {}` in two minutes", client.default_namespace()),
            |blocked| printable(&blocked.detail),
        );
        let detail = format!(
            "a server is still busy with {}, so closing it would not unblock {name}; {cause}",
            describe(execution)
        );
        bail!(JobError::new(RUN_IN_PROGRESS, detail));
    }

    match Mark::of(&job) {
        Some(Mark::AwaitingRun) => return remove_mark(client, &pod, &job, Mark::AwaitingRun, force).await,
        Some(Mark::AwaitingResult) if !pod.metadata.is_injected() => {
            let has_result = select_executions(&job, &stored, &JobsStatus::default()).is_empty();
            let detail =
                format!("{name}: its earlier run has no result, and the leader is not injected; {FORCE_ADVICE}");
            ensure!(force || has_result, JobError::new(RUN_IN_PROGRESS, detail));
            return remove_mark(client, &pod, &job, Mark::AwaitingResult, force).await;
        }
        _ => {}
    }

    let unfinished = stored.iter().filter(|execution| execution.ended_at().is_none()).count();
    if unfinished == 0 && !job.awaits_result() && !status.awaits_run_of(name) {
        return Ok(format!("{name} has no unfinished execution"));
    }
    let status = if force { status } else { ensure_not_running(require_status(client, &pod).await?, name)? };

    ask_sidecar(client, &pod, &job, select_executions(&job, &stored, &status)).await?;
    Ok(match unfinished {
        0 => format!("unblocked {name}: it no longer waits for an earlier run"),
        count => format!("unblocked {name}: recorded {} as failed", count_of(count, "unfinished execution")),
    })
}

/// Has the sidecar of the leader's `pod` close the job's `executions` and end its wait, and waits for that.
async fn ask_sidecar(client: &Client, pod: &Pod, job: &Job, executions: Vec<String>) -> anyhow::Result<()> {
    let leader = PodProxy::to_dkron(client, pod);
    let (dkron, name) = (Dkron(&leader), &*job.name);
    let request = UnblockRequest { job: name.into(), executions };
    let keep_asking = async {
        let text = serde_json::to_string(&request)?;
        loop {
            annotate(client, pod.metadata.name(), annotation::UNBLOCK_REQUEST, Some(text.clone())).await?;
            sleep(REQUEST_INTERVAL).await;
        }
    };
    let is_closed = async {
        while read_unfinished(&dkron, name).await?.iter().any(|other| request.executions.contains(&other.id())) {
            sleep(POLL_INTERVAL).await;
        }
        while job.awaits_result() && dkron.job(name).await?.awaits_result() {
            sleep(POLL_INTERVAL).await;
        }
        while fetch_jobs_status(client, pod).await.is_ok_and(|status| status.awaits_run_of(name)) {
            sleep(POLL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    let result = tokio::select! {
        failure = keep_asking => Ok(failure),
        result = timeout(UNBLOCK_TIMEOUT, is_closed) => result,
    };
    // A request that stays behind is harmless, so a failure to remove it does not fail the command.
    let _ = annotate(client, pod.metadata.name(), annotation::UNBLOCK_REQUEST, None).await;
    let logs = format!(
        "kubectl logs -n {} {} -c {}",
        client.default_namespace(),
        pod.metadata.name(),
        injected::SIDECAR_CONTAINER
    );
    result.map_err(|_| JobError::new(JOB_BLOCKED, format!("the sidecar did not close the execution; run `{logs}`")))?
}

/// The IDs of the executions that may keep the job from starting. One that the sidecar names may have been erased.
fn select_executions(job: &Job, stored: &[Execution], status: &JobsStatus) -> Vec<String> {
    let mut ids = BTreeSet::new();
    let latest = stored.iter().filter(|run| run.has_started()).map(|run| run.group).max();
    for run in stored {
        let is_waited_for = job.awaits_result() && run.lacks_result() && Some(run.group) == latest;
        if run.ended_at().is_none() || is_waited_for {
            ids.insert(run.id());
        }
    }
    for blocked in status.blocked.iter().filter(|blocked| *blocked.job == *job.name) {
        ids.insert(Execution::id_of(blocked.started_at, &blocked.node));
    }
    for run in status.awaited_runs.iter().filter(|run| *run.job == *job.name) {
        ids.insert(Execution::id_of(run.started_at, &run.node));
    }
    ids.into_iter().collect()
}

/// Ends a wait without the sidecar. A run of a lost cluster has no execution to close, and a leader that is not
/// injected has no sidecar.
async fn remove_mark(client: &Client, pod: &Pod, job: &Job, mark: Mark, force: bool) -> anyhow::Result<String> {
    let (leader, name) = (Leader::new(client, pod), &*job.name);
    let forbid_job = ForbidJob { name, is_shell: job.work() == Work::Shell };
    if !force && let Some(Obstacle::Running { node }) = leader.find_earlier_runs(&[forbid_job]).await.get(name) {
        let detail = format!("{name}: a run is still active on {}; {FORCE_ADVICE}", printable(node));
        bail!(JobError::new(RUN_IN_PROGRESS, detail));
    }
    let current = Dkron(&leader).job_json(name).await?;
    if let Some(current) = current.filter(|current| restore_mark::find_mark(current) == Some(mark)) {
        let enabled = restore_mark::set_mark(&current, None, Job::from_definition(&current)?.is_paused())?;
        if let Written::Rejected { reason } = Dkron(&leader).write_job(enabled).await? {
            bail!("dkron has refused to enable {name}: {}", printable(&reason));
        }
    }
    Ok(format!("unblocked {name}: it no longer waits for an earlier run"))
}

/// Fails if the leader's sidecar sees the job running, or has not reported it as blocked.
fn ensure_not_running(status: JobsStatus, name: &str) -> anyhow::Result<JobsStatus> {
    let problem = if status.running.iter().any(|job| job == name) {
        "a run is still active in its container"
    } else if status.scheduler == SchedulerState::Stopped || status.blocked.iter().all(|job| job.job != name) {
        "it has not been reported as blocked, so its run may be healthy; try again in a minute"
    } else {
        return Ok(status);
    };
    bail!(JobError::new(RUN_IN_PROGRESS, format!("{name}: {problem}; {FORCE_ADVICE}")))
}

async fn read_unfinished(dkron: &Dkron<'_, PodProxy<'_>>, job: &str) -> anyhow::Result<Vec<Execution>> {
    Ok(dkron.executions(job).await?.into_iter().filter(|execution| execution.ended_at().is_none()).collect())
}
