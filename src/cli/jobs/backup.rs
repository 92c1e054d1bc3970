//! `dkron-ha jobs export` and `dkron-ha jobs restore`.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use tokio::time::sleep;

use crate::cli::api_client::{self, PodProxy};
use crate::cli::input::read_input;
use crate::cli::kubernetes::ClusterFlags;
use crate::cli::progress::with_progress;
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::k8s::manifest;
use crate::common::names::object;
use crate::common::text::list_names;
use crate::dkron::Dkron;
use crate::job_backup::list::{self, JobList};
use crate::job_backup::order;
use crate::job_backup::pause::Mark;
use crate::job_backup::restore::{self, ManualRestore, Rejected};
use crate::job_backup::store::{self, Version};

/// How long to wait for a new leader to start its scheduler and restore the backup. With 10,000 jobs that can take over a minute.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(120);

const SCHEDULER_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub fn export(cluster: &ClusterFlags, set: Option<&str>, backup_version: Option<Version>) -> anyhow::Result<()> {
    let compressed = cluster.with_client(async |client| match backup_version {
        Some(version) => read_backup(client, set, version).await,
        None => Ok(read_from_leader(&client, set).await?.jobs.compressed),
    })?;
    io::stdout().write_all(&list::decompress(&compressed, usize::MAX)?).context("standard output")
}

pub fn restore(cluster: &ClusterFlags, set: Option<&str>, file: &Path, allow_existing: bool) -> anyhow::Result<()> {
    let input = read_input(file)?;
    let context = || format!("{} was not restored", input.name);
    let json = manifest::decode_text(&input.bytes).with_context(context)?;
    let plan = order::RestorePlan::from_file(json.trim_start_matches('\u{feff}')).with_context(context)?;
    cluster.with_client(async |client| {
        let LeaderJobs { leader, jobs: existing } = read_from_leader(&client, set).await?;
        let detail = format!("found {} jobs; use --missing to create only the missing ones", existing.names.len());
        ensure!(allow_existing || existing.names.is_empty(), JobError::new(diagnostics::CLUSTER_HAS_JOBS, detail));
        let result =
            with_progress("Creating jobs", Box::pin(restore::restore_manually(&leader, &plan, &existing))).await;
        match result.context("the restore was interrupted")? {
            ManualRestore::Completed(created) => {
                let skipped = plan.jobs.len() - created.count - created.rejected.len();
                writeln!(io::stdout(), "{} jobs created, {skipped} already existed", created.count)?;
                for Rejected { job, reason } in &created.rejected {
                    let hint = if reason.contains("found 5") { " A schedule begins with the seconds." } else { "" };
                    writeln!(io::stderr(), "{} was rejected: {reason}{hint}", list_names([&**job]))?;
                }
                created.rejection().map_or(Ok(()), |problem| Err(problem.into()))
            }
            ManualRestore::Resumed { enabled } => Ok(writeln!(
                io::stdout(),
                "finished an interrupted restore: {enabled} jobs enabled, none created; \
                 if that restore was of another file, run this command again"
            )?),
        }
    })
}

struct LeaderJobs<'a> {
    leader: PodProxy<'a>,
    jobs: JobList,
}

/// Reads the leader's jobs once its list is complete. It is not while the leader is replaying its Raft log, or while its
/// sidecar is restoring the backup.
async fn read_from_leader<'a>(client: &'a Client, set: Option<&str>) -> anyhow::Result<LeaderJobs<'a>> {
    let started = Instant::now();
    let is_ready = async |leader: &PodProxy<'_>| {
        let is_running = Dkron(leader).is_scheduler_running().await;
        is_running.map(|running| running != Some(false)).map_err(JobError::from)
    };
    let read = async {
        loop {
            let leader = PodProxy::to_leader(client, set).await?;
            let mut obstacle = "the leader has not started its scheduler";
            if is_ready(&leader).await? {
                let jobs = restore::read_jobs(&leader).await?;
                if jobs.has_mark(Mark::Automatic) {
                    obstacle = "the backup is being restored";
                // Check again, in case dkron was restarted while the list was being read.
                } else if is_ready(&leader).await? {
                    return Ok(LeaderJobs { leader, jobs });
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
async fn read_backup(client: Client, set: Option<&str>, version: Version) -> anyhow::Result<Vec<u8>> {
    let namespace = client.default_namespace();
    let secret: Secret =
        api_client::get(&client, &format!("/api/v1/namespaces/{namespace}/secrets/{}", object::JOB_BACKUP_SECRET))
            .await?;
    let mut data = secret.data.unwrap_or_default();
    let key_suffix = store::list_key("", version);
    let clusters = data.keys().filter_map(|key| key.strip_suffix(&key_suffix)).collect();
    let description = format!("cluster with that backup version in Secret {namespace}/{}", object::JOB_BACKUP_SECRET);
    let cluster = api_client::select_cluster(set, &clusters, &description)?;
    Ok(data.remove(&store::list_key(&cluster, version)).unwrap_or_default().0)
}
