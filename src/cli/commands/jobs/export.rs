//! `dkron-ha jobs export`: prints the jobs of a cluster, or of its backup.

use std::io::Write as _;

use anyhow::Context as _;
use kube::Client;

use super::read::{LeaderJobs, read_backup, read_from_leader};
use super::record::Record;
use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::terminal::output::stdout;
use crate::clusters::cluster_name;
use crate::common::k8s::manifest;
use crate::job_backup::store::Version;
use crate::job_definitions::files::file;
use crate::job_definitions::list::{self, JobListBuilder};
use crate::job_definitions::source::JobSource;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum ExportFormat {
    Json,
    Yaml,
}

/// Prints the jobs of the backup if there is a `backup_version`, and otherwise those of the leader.
pub fn export(
    cluster: &ClusterFlags,
    set: Option<&str>,
    backup_version: Option<Version>,
    owner: Option<&str>,
    format: ExportFormat,
) -> anyhow::Result<()> {
    let compressed = cluster.with_client(async |client| match backup_version {
        Some(version) => read_backup(&client, set, version).await,
        None => read_live(&client, set, owner).await,
    })?;
    let json = list::decompress(&compressed, usize::MAX)?;
    let output = match format {
        ExportFormat::Json => json,
        ExportFormat::Yaml => {
            let jobs: Vec<_> = serde_json::from_slice::<Vec<_>>(&json)?.into_iter().map(file::readable).collect();
            manifest::to_yaml(&serde_json::to_string(&jobs)?)?.into()
        }
    };
    stdout().write_all(&output).context("standard output")
}

/// Returns the leader's jobs, or only those of `owner`, compressed as in a backup.
async fn read_live(client: &Client, set: Option<&str>, owner: Option<&str>) -> anyhow::Result<Vec<u8>> {
    let LeaderJobs { pod, jobs } = read_from_leader(client, find_leader_pod(client, set).await?).await?;
    let Some(owner) = owner else { return Ok(jobs.compressed) };
    let record = Record::read(client, cluster_name(&pod).unwrap_or_default()).await?;
    let (owned, listed) = (record.select(owner)?, JobSource::from_listing(jobs)?);
    let selected = listed.jobs.iter().filter(|job| owned.has(&job.name));
    let (mut definitions, mut builder) = (listed.definitions(selected.clone()), JobListBuilder::new(usize::MAX));
    for job in selected {
        builder.add(&definitions.take(job)?)?;
    }
    Ok(builder.finish()?.compressed)
}
