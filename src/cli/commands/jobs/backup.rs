//! `dkron-ha jobs export`, and the complete job list that the commands which change jobs need too.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Client;
use tokio::time::sleep;

use crate::cli::cluster::api_client::{self, PodProxy};
use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::cluster::select::select_name;
use crate::cli::terminal::progress::with_progress;
use crate::common::job_error::JobError;
use crate::common::k8s::manifest;
use crate::common::names::object;
use crate::dkron::Dkron;
use crate::job_backup::list::{self, JobList};
use crate::job_backup::pause::Mark;
use crate::job_backup::store::{self, Version};
use crate::job_backup::{file, restore};

/// How long to wait for a new leader to start its scheduler and restore the backup. With 10,000 jobs that can take over a minute.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(120);

const SCHEDULER_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum ExportFormat {
    Json,
    Yaml,
}

pub fn export(
    cluster: &ClusterFlags,
    set: Option<&str>,
    backup_version: Option<Version>,
    format: ExportFormat,
) -> anyhow::Result<()> {
    let compressed = cluster.with_client(async |client| match backup_version {
        Some(version) => read_backup(&client, set, version).await,
        None => Ok(read_from_leader(&client, set).await?.jobs.compressed),
    })?;
    let json = list::decompress(&compressed, usize::MAX)?;
    let output = match format {
        ExportFormat::Json => json,
        ExportFormat::Yaml => {
            let jobs: Vec<_> = serde_json::from_slice::<Vec<_>>(&json)?.into_iter().map(file::readable).collect();
            manifest::to_yaml(&serde_json::to_string(&jobs)?)?.into()
        }
    };
    io::stdout().write_all(&output).context("standard output")
}

pub struct LeaderJobs {
    pub pod: Pod,
    pub jobs: JobList,
}

/// Reads the leader's jobs once its list is complete. It is not while the leader is replaying its Raft log, or while its
/// sidecar is restoring the backup.
pub async fn read_from_leader(client: &Client, set: Option<&str>) -> anyhow::Result<LeaderJobs> {
    let started = Instant::now();
    let is_ready = async |leader: &PodProxy<'_>| {
        let is_running = Dkron(leader).is_scheduler_running().await;
        is_running.map(|running| running != Some(false)).map_err(JobError::from)
    };
    let read = async {
        loop {
            let pod = find_leader_pod(client, set).await?;
            let leader = PodProxy::to_dkron(client, &pod);
            let mut obstacle = "the leader has not started its scheduler";
            if is_ready(&leader).await? {
                let jobs = restore::read_jobs(&leader, usize::MAX).await?;
                if jobs.has_mark(Mark::Automatic) {
                    obstacle = "the backup is being restored";
                // Check again, in case dkron was restarted while the list was being read.
                } else if is_ready(&leader).await? {
                    return Ok(LeaderJobs { pod, jobs });
                }
            }
            let namespace = client.default_namespace();
            let detail = format!("{obstacle}, so the job list may be incomplete; see `dkron-ha status -n {namespace}`");
            ensure!(started.elapsed() < SCHEDULER_TIMEOUT, JobError::transient(detail));
            sleep(SCHEDULER_POLL_INTERVAL).await;
        }
    };
    with_progress("Waiting for the leader's jobs", read).await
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
