//! `dkron-ha jobs`: exports and restores a dkron cluster's jobs, lists missed runs, and starts or unblocks a job.

mod control;
mod missed;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;

use super::exit::Exit;
use super::inject::read_input;
use super::kubernetes::ClusterFlags;
use super::output::OutputFormat;
use super::progress::with_progress;
use crate::cli::api_client::{self, PodProxy};
use crate::common::diagnostics;
use crate::common::k8s::manifest;
use crate::common::names::object;
use crate::job_backup::store::{self, Version};
use crate::job_backup::{BackupError, dkron, list, order};

/// Export, restore, start or unblock the jobs of a dkron cluster, or list missed runs
///
/// Reaches dkron through the Kubernetes API server. Exports are in dkron's own JSON format, without executions.
#[derive(Debug, Args)]
pub struct Jobs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print all jobs as JSON, including any passwords in them
    Export {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Read the job backup in the Secret dkron-ha-jobs instead, which works even if no server is running
        #[arg(long, value_name = "VERSION", num_args = 0..=1, require_equals = true, default_missing_value = "latest")]
        copy: Option<Version>,
    },
    /// Create the jobs from a file in a cluster that has no jobs
    Restore {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Output of `jobs export` or of dkron's GET /v1/jobs, or - for stdin
        #[arg(short, long = "filename", value_name = "FILE")]
        filename: PathBuf,
        /// Allow a cluster that already has jobs: create the missing jobs and leave existing ones unchanged
        #[arg(long)]
        missing: bool,
    },
    /// List the runs that were due while no scheduler was running
    Missed {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", default_value = "text")]
        output: OutputFormat,
    },
    /// Start one run of a job now, unless that would violate `concurrency: forbid`
    ///
    /// Returns once the run has started. Child jobs run after it, as usual.
    Run {
        /// Name of the job
        job: String,
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
    },
    /// Record a blocked job's unfinished executions as failed, so that the job runs again
    ///
    /// First make sure that the run has really ended. Otherwise the next run will overlap with it.
    Unblock {
        /// Name of the job
        job: String,
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Do it even if the job is not reported as blocked, or its run seems to be active
        #[arg(long)]
        force: bool,
    },
}

impl Jobs {
    pub fn run(self) -> anyhow::Result<Exit> {
        match &self.command {
            Command::Export { set, copy } => self.export(set.as_deref(), *copy)?,
            Command::Restore { set, filename, missing } => self.restore(set.as_deref(), filename, *missing)?,
            Command::Missed { set, output } => {
                let log = self.cluster.with_client(async |client| missed::read_log(&client, set.as_deref()).await)?;
                match output {
                    OutputFormat::Text => write!(io::stdout(), "{}", missed::format_log(&log)?)?,
                    OutputFormat::Json => writeln!(io::stdout(), "{}", serde_json::to_string_pretty(&log)?)?,
                }
            }
            Command::Run { job, set } => {
                self.print_outcome("Starting the job", async |client| control::run(client, set.as_deref(), job).await)?;
            }
            Command::Unblock { job, set, force } => {
                let unblock = async |client: &Client| control::unblock(client, set.as_deref(), job, *force).await;
                self.print_outcome("Unblocking the job", unblock)?;
            }
        }
        Ok(Exit::Success)
    }

    /// Runs `action` with a progress message, and prints the message that it returns.
    fn print_outcome(
        &self,
        progress: &'static str,
        action: impl AsyncFnOnce(&Client) -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        let message = self.cluster.with_client(async |client| with_progress(progress, action(&client)).await)?;
        Ok(writeln!(io::stdout(), "{message}")?)
    }

    fn export(&self, set: Option<&str>, backup_version: Option<Version>) -> anyhow::Result<()> {
        let compressed = self.cluster.with_client(async |client| {
            if let Some(version) = backup_version {
                return read_backup(client, set, version).await;
            }
            let leader = PodProxy::to_leader(&client, set).await?;
            Ok(with_progress("Reading jobs", dkron::read_jobs(&leader, usize::MAX)).await?.compressed)
        })?;
        io::stdout().write_all(&list::decompress(&compressed, usize::MAX)?).context("standard output")
    }

    fn restore(&self, set: Option<&str>, file: &Path, allow_existing: bool) -> anyhow::Result<()> {
        let input = read_input(file)?;
        let json = manifest::decode_text(&input.bytes).with_context(|| input.name.clone())?;
        let json_without_bom = json.trim_start_matches('\u{feff}');
        let jobs = order::parse_in_restore_order(json_without_bom.as_bytes()).with_context(|| input.name.clone())?;
        self.cluster.with_client(async |client| {
            let leader = PodProxy::to_leader(&client, set).await?;
            let existing = dkron::read_jobs(&leader, usize::MAX).await?.names;
            let detail = format!("found {} jobs; use --missing to create only the missing ones", existing.len());
            ensure!(allow_existing || existing.is_empty(), BackupError::new(diagnostics::CLUSTER_HAS_JOBS, detail));
            let rejected = with_progress("Creating jobs", dkron::restore_jobs(&leader, &jobs, &existing))
                .await
                .context("the restore was interrupted; run it again with --missing to continue")?;
            let skipped = jobs.iter().filter(|job| existing.contains(&*job.name)).count();
            let created = jobs.len() - skipped - rejected.len();
            writeln!(io::stdout(), "{created} jobs created, {skipped} already existed")?;
            dkron::rejected_jobs_error(&rejected).map_or(Ok(()), |problem| Err(problem.into()))
        })
    }
}

/// Reads a dkron cluster's compressed job backup from the Secret `dkron-ha-jobs`. The sidecar checks which cluster
/// wrote a backup before it restores it. This function skips that check, so that a user can recover a backup that the
/// sidecar refuses to restore.
async fn read_backup(client: Client, set: Option<&str>, version: Version) -> anyhow::Result<Vec<u8>> {
    let namespace = client.default_namespace();
    let secret =
        api_client::get(&client, &format!("/api/v1/namespaces/{namespace}/secrets/{}", object::JOB_BACKUP_SECRET))
            .await?;
    let mut data = serde_json::from_value::<Secret>(secret)?.data.unwrap_or_default();
    let key_suffix = store::list_key("", version);
    let clusters = data.keys().filter_map(|key| key.strip_suffix(&key_suffix)).collect();
    let description = format!("cluster with that backup version in Secret {namespace}/{}", object::JOB_BACKUP_SECRET);
    let cluster = api_client::select_cluster(set, &clusters, &description)?;
    Ok(data.remove(&store::list_key(&cluster, version)).unwrap_or_default().0)
}
