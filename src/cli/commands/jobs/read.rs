//! Reads all jobs of a cluster, from its leader or from its backup.
//!
//! A new leader answers with an incomplete list for a while. [`read_from_leader`] waits that out, so that no command
//! takes a job for missing that is about to come back.

use std::time::{Duration, Instant};

use anyhow::ensure;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Client;
use tokio::time::{sleep, timeout};

use super::request::POLL_INTERVAL;
use crate::cli::cluster::api_client::{self, ApiError, PodProxy};
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::cluster::select::select_name;
use crate::cli::terminal::progress::with_progress;
use crate::clusters::cluster_name;
use crate::common::diagnostics::JOBS_INACCESSIBLE;
use crate::common::job_error::JobError;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::object;
use crate::dkron::Dkron;
use crate::job_backup::restore;
use crate::job_backup::store::{self, Version};
use crate::job_definitions::list::JobList;
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;
use crate::job_runs::overview::response::BackupStatus;

/// How long to wait for a new leader to start its scheduler and restore the backup. With 10,000 jobs that can take over
/// a minute.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(120);

/// A network policy can make a request to the sidecar hang, and the jobs can be read without it.
const SIDECAR_TIMEOUT: Duration = Duration::from_secs(5);

pub struct LeaderJobs {
    pub pod: Pod,
    pub jobs: JobList,
}

/// Reads the jobs of the leader `pod`, or of its successor, once the list is complete. It is not while the leader is
/// replaying its Raft log, or until its sidecar has restored the backup.
pub async fn read_from_leader(client: &Client, mut pod: Pod) -> anyhow::Result<LeaderJobs> {
    let (started, cluster) = (Instant::now(), cluster_name(&pod).unwrap_or_default().to_owned());
    let read = async {
        loop {
            let obstacle = match try_read(client, &pod).await? {
                Ok(jobs) => return Ok(LeaderJobs { pod, jobs }),
                Err(obstacle) => obstacle,
            };
            let namespace = client.default_namespace();
            let detail = format!("{obstacle}, so the job list may be incomplete; see `dkron-ha status -n {namespace}`");
            ensure!(started.elapsed() < SCHEDULER_TIMEOUT, JobError::transient(detail));
            sleep(POLL_INTERVAL).await;
            pod = find_leader_pod(client, Some(&cluster)).await?;
        }
    };
    with_progress("Waiting for the leader's jobs", read).await
}

/// Returns the jobs, or why the list may be incomplete.
async fn try_read(client: &Client, pod: &Pod) -> anyhow::Result<Result<JobList, &'static str>> {
    const NO_SCHEDULER: &str = "the leader has not started its scheduler";
    let leader = PodProxy::to_dkron(client, pod);
    let is_ready =
        async || Dkron(&leader).is_scheduler_running().await.map(|it| it != Some(false)).map_err(JobError::from);

    // The status comes before the list, so that a restore which it reports as over is all in the list.
    let (was_ready, backup) = tokio::join!(is_ready(), read_backup_status(client, pod));
    if !was_ready? {
        return Ok(Err(NO_SCHEDULER));
    }
    let jobs = restore::read_jobs(&leader, usize::MAX).await?;
    if may_restore(client, pod, &jobs, backup).await {
        return Ok(Err("the sidecar has not finished restoring the backup"));
    }
    // Check again, in case dkron was restarted while the list was being read.
    Ok(if is_ready().await? { Ok(jobs) } else { Err(NO_SCHEDULER) })
}

/// Whether the sidecar of `pod` has yet to create some of the backup's jobs, or to enable them.
pub async fn is_restore_unfinished(client: &Client, pod: &Pod) -> anyhow::Result<bool> {
    let backup = read_backup_status(client, pod).await;
    if matches!(backup, Some(BackupStatus::Saved { .. } | BackupStatus::Empty | BackupStatus::Disabled)) {
        return Ok(false);
    }
    let jobs = restore::read_jobs(&PodProxy::to_dkron(client, pod), usize::MAX).await?;
    Ok(may_restore(client, pod, &jobs, backup).await)
}

/// Asks the leader's sidecar about the backup. Returns `None` if it does not answer.
async fn read_backup_status(client: &Client, pod: &Pod) -> Option<BackupStatus> {
    if !pod.metadata.is_injected() {
        return Some(BackupStatus::Disabled);
    }
    let status = timeout(SIDECAR_TIMEOUT, fetch_jobs_status(client, pod)).await.ok()?.ok()?;
    Some(status.backup)
}

/// Whether the sidecar is restoring the backup, or may be about to.
async fn may_restore(client: &Client, pod: &Pod, jobs: &JobList, backup: Option<BackupStatus>) -> bool {
    match backup {
        // The jobs of the sidecar's restore have this mark until it enables them.
        _ if jobs.has_mark(Mark::Automatic) => true,
        Some(BackupStatus::Saved { .. } | BackupStatus::Empty | BackupStatus::Disabled) => false,
        Some(BackupStatus::Failed { restoring: true, .. }) => true,
        Some(BackupStatus::Failed { error, synced, .. }) if synced || error.code != JOBS_INACCESSIBLE => false,
        // The sidecar cannot say, or has yet to decide. It only ever restores jobs that the cluster lacks.
        Some(BackupStatus::Pending | BackupStatus::Failed { recent: true, .. }) => {
            lacks_backed_up_job(client, pod, jobs).await.unwrap_or(true)
        }
        // The sidecar does not answer, or keeps failing. Only an empty list is in doubt then.
        _ => jobs.names.is_empty() && lacks_backed_up_job(client, pod, jobs).await.unwrap_or(false),
    }
}

async fn lacks_backed_up_job(client: &Client, pod: &Pod, jobs: &JobList) -> anyhow::Result<bool> {
    let backup = read_latest(client, cluster_name(pod).unwrap_or_default()).await?;
    Ok(backup.jobs.iter().any(|job| !jobs.names.contains(&*job.name)))
}

/// The jobs of the latest backup. The list is empty if there is no backup.
pub async fn read_latest(client: &Client, cluster: &str) -> anyhow::Result<JobSource> {
    match read_backup(client, Some(cluster), Version::Latest).await {
        Ok(backup) => Ok(JobSource::from_gzip(backup, usize::MAX)?),
        Err(error) if error.downcast_ref::<ApiError>().is_some_and(|error| error.status != 404) => Err(error),
        Err(_) => Ok(JobSource::from_json("[]".into())?),
    }
}

/// Reads a dkron cluster's compressed job backup from the Secret `dkron-ha-jobs`. The sidecar checks which cluster
/// wrote a backup before it restores it. This function skips that check, so that a user can recover a backup that the
/// sidecar refuses to restore.
pub async fn read_backup(client: &Client, set: Option<&str>, version: Version) -> anyhow::Result<Vec<u8>> {
    let namespace = client.default_namespace();
    let secret: Secret =
        api_client::get(client, &format!("/api/v1/namespaces/{namespace}/secrets/{}", object::JOB_BACKUP_SECRET))
            .await?;
    let mut data = secret.data.unwrap_or_default();
    let key_suffix = store::list_key("", version);
    let clusters = data.keys().filter_map(|key| key.strip_suffix(&key_suffix)).collect();
    let description = format!("cluster with that backup version in Secret {namespace}/{}", object::JOB_BACKUP_SECRET);
    let cluster = select_name(set, &clusters, &description)?;
    Ok(data.remove(&store::list_key(&cluster, version)).unwrap_or_default().0)
}
