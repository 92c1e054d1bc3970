//! The arguments of `dkron-ha jobs run`. [`start`] starts a single job, and [`RunMissed`] does the work of `--missed`.

use std::io::Write as _;

use anyhow::ensure;
use clap::Args;
use clap::error::ErrorKind;
use k8s_openapi::jiff::SignedDuration;
use kube::Client;

use super::leader::Leader;
use super::run_missed::RunMissed;
use super::{parse_period, start, wait};
use crate::cli::cluster::api_client::list_servers;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::exit::Exit;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::progress::with_progress;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::dkron::Dkron;
use crate::job_runs::requests::DEFAULT_PERIOD;

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct RunArgs {
    /// Name of the job, and then optionally of the cluster. With --missed, the names of the only jobs to start
    #[arg(value_name = "JOB", required_unless_present = "missed")]
    names: Vec<String>,
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
    /// Start each job that has lost a run, once, in the order of their due times
    #[arg(long)]
    missed: bool,
    /// Only the runs that were due within this time, such as 90m or 48h [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = parse_period, requires = "missed")]
    since: Option<SignedDuration>,
    /// Show what --missed would do, and change nothing
    #[arg(long, requires = "missed")]
    pub(super) dry_run: bool,
    /// Start a job with `concurrency: forbid` even if dkron or the leader's sidecar cannot be asked whether it is running
    #[arg(long, conflicts_with = "missed")]
    force: bool,
    /// Wait for the run and its retries, print its output, and exit with 1 if it fails. With --missed, start each job when the one before has succeeded
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

impl RunArgs {
    pub async fn run(&self, client: &Client) -> anyhow::Result<Exit> {
        let run_missed = |set, jobs| RunMissed {
            set,
            jobs,
            since: self.since.unwrap_or(DEFAULT_PERIOD),
            is_dry_run: self.dry_run,
            waits: self.wait,
        };
        match (&self.names[..], self.set.as_deref()) {
            ([name], None) if self.missed && is_cluster(client, name).await? => {
                run_missed(Some(name), &[]).run(client).await
            }
            (jobs, set) if self.missed => run_missed(set, jobs).run(client).await,
            ([job], set) => self.run_job(client, set, job).await,
            ([job, set], None) => self.run_job(client, Some(set), job).await,
            _ => clap::Error::raw(ErrorKind::TooManyValues, "name one job, or pass --missed\n").exit(),
        }
    }

    async fn run_job(&self, client: &Client, set: Option<&str>, name: &str) -> anyhow::Result<Exit> {
        let start = with_progress("Starting the job", start::run(client, set, name, self.force)).await?;
        if !self.wait {
            writeln!(stdout(), "{}", start.message)?;
            return Ok(Exit::Success);
        }
        writeln!(stderr(), "{}", start.message)?;
        let Some(first) = &start.execution else { return Ok(Exit::Success) };
        wait::print(with_progress("Waiting for the run", wait::for_end(client, set, &start.job, first)).await?)
    }
}

/// The only argument of `--missed` can also name the cluster. That selects all its jobs, so it must not name a job too.
async fn is_cluster(client: &Client, name: &str) -> anyhow::Result<bool> {
    if list_servers(client).await?.iter().all(|pod| pod.metadata.server_of() != Some(name)) {
        return Ok(name.contains('/'));
    }
    let leader = Leader::new(client, &find_leader_pod(client, Some(name)).await?);
    ensure!(
        Dkron(&leader).job_json(name).await?.is_none(),
        "{name} is both a cluster and a job; write `--missed --set {name}` to start all of the cluster's missed jobs, \
         or `--missed {name} --set {name}` to start only that job"
    );
    Ok(true)
}
