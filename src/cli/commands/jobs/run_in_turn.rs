//! `dkron-ha jobs run --missed --wait`: starts the jobs of a plan one after the other.
//!
//! The plan is the sidecar's list of the jobs that it would start. For each of them, the command sends the sidecar a
//! request for that job alone, and waits until the run and its children have ended.

use std::collections::BTreeSet;
use std::io::Write as _;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use tokio::time::sleep;

use super::interrupts::Interrupts;
use super::request::{POLL_INTERVAL, Posted};
use super::wait;
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::exit::Exit;
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::progress::with_progress;
use crate::cli::terminal::text_wrap::printable;
use crate::dkron::Dkron;
use crate::job_runs::requests::{Action, Answer, JobAnswer};

/// Starts the jobs that have lost a run which was due between `since` and `until`.
pub struct InTurn<'a> {
    pub client: &'a Client,
    pub set: Option<&'a str>,
    pub since: Timestamp,
    pub until: Timestamp,
}

impl InTurn<'_> {
    /// Updates the answers of `plan`. A later job may need the work of an earlier one, so a failure ends the command.
    pub async fn start_all(&self, plan: &mut [JobAnswer]) -> anyhow::Result<()> {
        let mut interrupts = Interrupts::new()?;
        for entry in plan {
            let job = printable(&entry.job);
            let advice = || format!("the jobs after {job} were not started; to go on with them, repeat the command");
            if entry.answer == Answer::WouldStart {
                self.start(entry, &mut interrupts).await.with_context(advice)?;
            }
            // An interrupted command may have left its run going.
            if matches!(entry.answer, Answer::Started | Answer::AlreadyStarted) {
                let wait = with_progress("Waiting for the run and its children", self.wait_for_dispatches(&entry.job));
                interrupts.watch(wait).await.with_context(advice)?;
            }
        }
        Ok(())
    }

    /// Has the sidecar start one job, stores its answer in `entry`, and waits for the run. Fails if the run does.
    async fn start(&self, entry: &mut JobAnswer, interrupts: &mut Interrupts) -> anyhow::Result<()> {
        let pod = find_leader_pod(self.client, self.set).await?;
        let leader = PodProxy::to_dkron(self.client, &pod);
        let (dkron, name) = (Dkron(&leader), printable(&entry.job));
        let before = dkron.executions_or_empty(&entry.job).await?;
        let job = interrupts.watch(async { Ok(dkron.job(&entry.job).await?) }).await?;
        let action = Action::Named { since: self.since, jobs: [entry.job.clone()].into(), is_plan: false };
        let mut answers = None;
        let result = Posted::new(self.client, self.set, pod, self.until, action).complete(&mut answers).await;
        let answer = answers.into_iter().flatten().find(|answer| answer.job == entry.job);
        entry.answer = answer.map_or(Answer::Unconfirmed, |answer| answer.answer);
        result?;
        if entry.answer != Answer::Started {
            let is_done = matches!(entry.answer, Answer::RanSince | Answer::AlreadyStarted | Answer::AlreadyClosed);
            ensure!(is_done, "{name} was not started");
            return Ok(());
        }
        writeln!(stderr(), "started {name}")?;

        // The new run is the earliest one that did not exist before the request.
        let mut new = dkron.executions_or_empty(&entry.job).await?;
        new.retain(|run| !before.iter().any(|old| old.is_same(run)));
        // dkron deletes an ephemeral job when it succeeds.
        let Some(first) = new.iter().min_by_key(|run| run.group) else { return Ok(()) };
        let wait = with_progress("Waiting for the run", wait::for_end(self.client, self.set, &job, first));
        let attempts = interrupts.watch(Box::pin(wait)).await?;
        ensure!(wait::print(attempts)? == Exit::Success, "{name} has failed");
        Ok(())
    }

    /// Waits until dkron no longer lists the job's current runs, which is when their children have ended too. Runs that
    /// begin later do not count.
    async fn wait_for_dispatches(&self, job: &str) -> anyhow::Result<()> {
        let list_groups = async || -> anyhow::Result<BTreeSet<i64>> {
            let leader = PodProxy::to_dkron(self.client, &find_leader_pod(self.client, self.set).await?);
            let runs = Dkron(&leader).dispatched_executions().await?;
            Ok(runs.iter().filter(|run| run.job_name == job).map(|run| run.group).collect())
        };
        let mut groups = list_groups().await?;
        while !groups.is_empty() {
            sleep(POLL_INTERVAL).await;
            let still_listed = list_groups().await?;
            groups = &groups & &still_listed;
        }
        Ok(())
    }
}
