//! `dkron-ha jobs`: a cluster's jobs into a file, and back.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;

use super::exit::Done;
use super::inject::content;
use super::kubernetes::ClusterFlags;
use super::progress::showing;
use crate::cli::api_client::{self, Proxy};
use crate::common::diagnostics;
use crate::common::k8s::manifest;
use crate::common::names::object;
use crate::job_backup::copies::{self, Version};
use crate::job_backup::{Problem, dkron, list, order};

/// Jobs into a file and back, through the API server. The format is dkron's own; executions are not part of it.
#[derive(Debug, Args)]
pub struct Jobs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print all jobs, with the passwords that they hold
    Export {
        /// The StatefulSet, or the name that bare pods share [default: the only one of the namespace]
        set: Option<String>,
        /// Read the copy in the Secret dkron-ha-jobs: no server has to run
        #[arg(long, value_name = "WHICH", num_args = 0..=1, require_equals = true, default_missing_value = "latest")]
        copy: Option<Version>,
    },
    /// Create the jobs of a file in a cluster that has none
    Restore {
        /// The StatefulSet, or the name that bare pods share [default: the only one of the namespace]
        set: Option<String>,
        /// What `jobs export` or dkron's GET /v1/jobs gave, - for standard input
        #[arg(short, long = "filename", value_name = "FILE")]
        filename: PathBuf,
        /// Also where the cluster has jobs: add those that it lacks, and change none
        #[arg(long)]
        missing: bool,
    },
}

impl Jobs {
    /// Runs the command.
    pub fn run(self) -> anyhow::Result<Done> {
        match &self.command {
            Command::Export { set, copy } => {
                let packed = self.cluster.run(async |client| {
                    if let Some(version) = copy {
                        return copied(client, set.as_deref(), *version).await;
                    }
                    let leader = Proxy::to_leader(&client, set.as_deref()).await?;
                    Ok(showing("reading the jobs", dkron::read(&leader, usize::MAX)).await?.packed)
                })?;
                io::stdout().write_all(&list::unpack(&packed, usize::MAX)?).context("standard output")?;
            }
            Command::Restore { set, filename, missing } => self.restore(set.as_deref(), filename, *missing)?,
        }
        Ok(Done::Well)
    }

    fn restore(&self, set: Option<&str>, file: &Path, missing: bool) -> anyhow::Result<()> {
        let (name, bytes) = content(file)?;
        let text = manifest::decoded(&bytes).with_context(|| name.clone())?;
        let jobs = order::ordered(text.trim_start_matches('\u{feff}').as_bytes()).context(name)?;
        self.cluster.run(async |client| {
            let leader = Proxy::to_leader(&client, set).await?;
            let there = dkron::read(&leader, usize::MAX).await?.names;
            let has_jobs = format!("{} are there, and --missing adds the others", there.len());
            ensure!(missing || there.is_empty(), Problem::new(diagnostics::CLUSTER_HAS_JOBS, has_jobs));
            let refused = showing("creating the jobs", dkron::restore(&leader, &jobs, &there))
                .await
                .context("interrupted; --missing goes on")?;
            let left = jobs.iter().filter(|job| there.contains(&*job.name)).count();
            writeln!(io::stdout(), "{} jobs created, {left} were there", jobs.len() - left - refused.len())?;
            dkron::refusal(&refused).map_or(Ok(()), |problem| Err(problem.into()))
        })
    }
}

/// Whosever it is: a person may take what a label updater refuses.
async fn copied(client: Client, set: Option<&str>, version: Version) -> anyhow::Result<Vec<u8>> {
    let what = format!("cluster with such a copy in the Secret {}/{}", client.default_namespace(), object::JOBS);
    let path = format!("/api/v1/namespaces/{}/secrets/{}", client.default_namespace(), object::JOBS);
    let mut data = serde_json::from_value::<Secret>(api_client::get(&client, &path).await?)?.data.unwrap_or_default();
    let found = data.keys().filter_map(|key| key.strip_suffix(&copies::key("", version))).collect();
    let cluster = api_client::choose(set, &found, &what)?;
    Ok(data.remove(&copies::key(&cluster, version)).unwrap_or_default().0)
}
