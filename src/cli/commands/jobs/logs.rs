//! `dkron-ha jobs logs`: prints the output of one run.

use std::io::Write as _;

use anyhow::{Context as _, bail};
use clap::Args;
use kube::Client;

use super::named_job::{describe, ensure_valid_name, not_found, read_job};
use super::{place, wait};
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::progress::with_progress;
use crate::dkron::types::Execution;
use crate::dkron::{Dkron, if_found};

#[derive(Debug, Args)]
pub struct Logs {
    /// Name of the job
    job: String,
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    set: Option<String>,
    /// The latest run that has failed
    #[arg(long, conflicts_with = "run")]
    failed: bool,
    /// The run with this ID, which `jobs describe` shows
    #[arg(long, value_name = "ID")]
    run: Option<String>,
    /// Wait for the end of a run in progress. dkron stores no output until then
    #[arg(short, long)]
    follow: bool,
}

impl Logs {
    pub async fn run(&self, client: &Client) -> anyhow::Result<()> {
        let (name, set) = (&*self.job, self.set.as_deref());
        ensure_valid_name(client, name)?;
        let leader = PodProxy::to_dkron(client, &find_leader_pod(client, set).await?);
        let dkron = Dkron(&leader);
        let executions = if_found(dkron.executions(name).await)?.ok_or_else(|| not_found(client, name))?;
        let missing =
            || format!("dkron has no such run of {name}; see `dkron-ha jobs describe {name} {}`", place(client, set));
        let run = self.select(&executions).with_context(missing)?;
        if run.ended_at().is_some() {
            let stored = if_found(dkron.execution_with_output(run).await)?.with_context(missing)?;
            wait::print_output(&stored.output)?;
            return Ok(writeln!(stderr(), "{} {}", describe(run), if run.success { "succeeded" } else { "failed" })?);
        }
        let state = format!("{} has no result yet, and dkron stores no output until then", describe(run));
        if !self.follow {
            bail!("{state}; pass --follow to wait for it, or --failed for the latest failure");
        }
        writeln!(stderr(), "{state}")?;
        let job = read_job(client, &dkron, name).await?;
        wait::print(with_progress("Waiting for the run", wait::for_end(client, set, &job, run)).await?).map(drop)
    }

    fn select<'a>(&self, executions: &'a [Execution]) -> Option<&'a Execution> {
        let is_meant = |run: &&Execution| match &self.run {
            Some(id) => run.id() == *id,
            None => run.has_started() && (!self.failed || (run.ended_at().is_some() && !run.success)),
        };
        executions.iter().filter(is_meant).max_by_key(|run| run.started_at)
    }
}
