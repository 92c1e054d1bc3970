//! `dkron-ha jobs pause` and `dkron-ha jobs resume`: begin and end a [maintenance window](crate::job_runs::maintenance).

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use tokio::time::sleep;

use super::backup::read_backup;
use super::leader::{Leader, MAX_SAVES, change_jobs, list_settled, note};
use super::request::{POLL_INTERVAL, wait_until_checked};
use super::{flag_place, missed, place};
use crate::cli::cluster::api_client::ApiError;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::exit::describe_error;
use crate::cli::terminal::progress::with_progress;
use crate::common::diagnostics::{JOB_NOT_AVAILABLE, RUN_IN_PROGRESS};
use crate::common::job_error::JobError;
use crate::common::text::{as_argument, count_of, list_names};
use crate::dkron::Dkron;
use crate::job_backup::apply::Writer;
use crate::job_backup::definition::JobSummary;
use crate::job_backup::pause::Mark;
use crate::job_backup::plan;
use crate::job_backup::restore::Target as _;
use crate::job_backup::source::JobSource;
use crate::job_backup::store::Version;
use crate::job_runs::earlier_runs::ForbidJob;
use crate::job_runs::maintenance::Pause;
use crate::job_runs::requests::since_flag;

/// A run that dkron has just sent shows on its node within this time.
const WAIT_INTERVAL: Duration = Duration::from_secs(2);

/// The sidecar saves a change within 10 s, unless it has many jobs or has just saved several times.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct PauseTarget {
    /// Names of the jobs
    #[arg(value_name = "JOB", required_unless_present = "all")]
    jobs: Vec<String>,
    /// Every job of the cluster
    #[arg(long, conflicts_with = "jobs")]
    all: bool,
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
}

struct Changed<'a> {
    count: usize,
    /// The jobs that needed the change. A client may have deleted or disabled some of them.
    names: BTreeSet<&'a str>,
    /// The jobs that are left to a restore.
    restored: Vec<&'a str>,
}

impl PauseTarget {
    pub async fn pause(&self, client: &Client, pause: &Pause, waits: bool) -> anyhow::Result<()> {
        let listed = change_jobs(client, self.set.as_deref(), async |writer, listed| {
            ensure!(writer.dkron.is_injected, "nothing would alert for a forgotten pause; run `dkron-ha opt-in` first");
            let Changed { count, names, restored } = self.change(writer, &listed, Some(pause)).await?;
            writeln!(
                io::stdout(),
                "paused {}; an alert fires unless you resume by {:.0}",
                count_of(count, "job"),
                pause.until
            )?;
            note(
                restored.into_iter(),
                "not paused, because a restore keeps it disabled; repeat this once that has ended",
            )?;
            if !writer.dkron.has_volume {
                wait_for_backup(client, &writer.dkron.cluster, &names).await?;
            }
            Ok(listed)
        })
        .await?;
        if waits {
            let jobs = plan::with_descendants(&listed.jobs, &self.select(&listed)?);
            with_progress("Waiting for the runs in progress", self.wait_for_runs(client, &jobs, pause.until)).await?;
            writeln!(io::stdout(), "no run is in progress")?;
        }
        Ok(())
    }

    pub async fn resume(&self, client: &Client) -> anyhow::Result<()> {
        let set = self.set.as_deref();
        let is_injected = change_jobs(client, set, async |writer, listed| {
            let Changed { count, restored, .. } = self.change(writer, &listed, None).await?;
            writeln!(io::stdout(), "resumed {}", count_of(count, "job"))?;
            note(
                restored.into_iter(),
                "not resumed, because a restore holds it; repeat this after `jobs restore --enable`",
            )?;
            Ok(writer.dkron.is_injected)
        })
        .await?;
        if !is_injected {
            return Ok(());
        }
        let now = Timestamp::now();
        let read = async {
            wait_until_checked(client, set, Some(now)).await?;
            missed::read(client, set, None).await
        };
        let missed = with_progress("Counting the runs that were due in the pause", read).await;
        let missed =
            missed.context("the runs that were due in the pause were not counted; see `dkron-ha jobs missed`")?;
        let due: Vec<_> = missed.paused().filter(|miss| self.all || self.jobs.contains(&miss.job)).collect();
        let Some(oldest) = due.iter().map(|miss| miss.last_due).min() else {
            return Ok(writeln!(io::stdout(), "No run is left from the pause.")?);
        };
        let jobs: BTreeSet<_> = due.iter().map(|miss| &miss.job).collect();
        let runs = count_of(due.iter().map(|miss| miss.runs).sum(), "run");
        let names: String = jobs.iter().filter(|_| !self.all).map(|job| as_argument(job) + " ").collect();
        let command = format!(
            "dkron-ha jobs run --missed {names}{}{}",
            flag_place(&place(client, set)),
            since_flag(Some(oldest), now)
        );
        let jobs = count_of(jobs.len(), "job");
        Ok(writeln!(
            io::stdout(),
            "Due in the pause: {runs} of {jobs}. To start each of those jobs once:\n  {command}"
        )?)
    }

    fn select<'a>(&self, listed: &'a JobSource) -> anyhow::Result<Vec<&'a JobSummary>> {
        let mut unknown: BTreeSet<_> = self.jobs.iter().map(String::as_str).collect();
        let selected = listed.jobs.iter().filter(|job| self.all || unknown.remove(&*job.name)).collect();
        let detail = format!("no job is named {}; see `dkron-ha jobs list`", list_names(unknown.iter().copied()));
        ensure!(unknown.is_empty(), JobError::new(JOB_NOT_AVAILABLE, detail));
        Ok(selected)
    }

    async fn change<'a>(
        &self,
        writer: &Writer<'_, Leader<'_>>,
        listed: &'a JobSource,
        pause: Option<&Pause>,
    ) -> anyhow::Result<Changed<'a>> {
        let needs_change = |job: &&JobSummary| match pause {
            // Enabling an `@after` job again would repeat its run.
            Some(pause) => job.has_pause || (!job.disabled && job.repeats_from.is_none_or(|due| due > pause.since)),
            None => job.has_pause,
        };
        let can_change = |job: &&JobSummary| matches!(job.mark, None | Some(Mark::AwaitingResult));
        let (selected, restored): (Vec<_>, Vec<_>) =
            self.select(listed)?.into_iter().filter(needs_change).partition(can_change);
        let advice = "not all jobs were changed; it is safe to repeat the command";
        let save = async |listed: &JobSource, jobs: &[&JobSummary]| {
            let applied = writer.apply_all(&plan::change_pause(&listed.jobs, jobs, pause), listed).await?;
            applied.rejection().map_or(Ok(applied.count), Err)
        };
        let count = save(listed, &selected).await.context(advice)?;
        let names: BTreeSet<_> = selected.iter().map(|job| &*job.name).collect();
        let is_left = |job: &&JobSummary| {
            names.contains(&*job.name) && if pause.is_some() { !job.disabled } else { job.has_pause }
        };
        for saves in (1..).take_while(|_| !names.is_empty()) {
            let current = list_settled(writer.dkron).await.context(advice)?;
            let left: Vec<_> = current.jobs.iter().filter(is_left).collect();
            if left.is_empty() {
                break;
            }
            ensure!(saves < MAX_SAVES, advice);
            save(&current, &left).await.context(advice)?;
        }
        // A new leader's scheduler ignores what is saved before it starts.
        ensure!(
            Dkron(writer.dkron).is_scheduler_running().await.context(advice)? != Some(false),
            "the leader has changed; repeat the command"
        );
        Ok(Changed { count, names, restored: restored.into_iter().map(|job| &*job.name).collect() })
    }

    /// dkron forgets a run when the server that sent it restarts, so the wrappers are asked too.
    async fn wait_for_runs(&self, client: &Client, jobs: &[&JobSummary], deadline: Timestamp) -> anyhow::Result<()> {
        let jobs: Vec<_> = jobs.iter().map(|job| ForbidJob { name: &job.name, is_shell: job.is_shell }).collect();
        let ensure_idle = async || {
            let leader = Leader::new(client, &find_leader_pod(client, self.set.as_deref()).await?);
            Dkron(&leader).dispatched_executions().await?;
            let running = leader.find_earlier_runs(&jobs).await;
            ensure!(running.is_empty(), "{} may still be running", list_names(running.keys().map(String::as_str)));
            Ok(())
        };
        let mut was_idle = false;
        loop {
            match ensure_idle().await {
                Ok(()) if was_idle => return Ok(()),
                Err(error) if Timestamp::now() > deadline => {
                    bail!(JobError::new(
                        RUN_IN_PROGRESS,
                        format!("{}, and the time of --for is over; the jobs stay paused", describe_error(&error))
                    ));
                }
                result => was_idle = result.is_ok(),
            }
            sleep(WAIT_INTERVAL).await;
        }
    }
}

/// Until the backup has the pause, servers that crash and lose their data would restore the jobs as enabled.
async fn wait_for_backup(client: &Client, cluster: &str, jobs: &BTreeSet<&str>) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let backup = match read_backup(client, Some(cluster), Version::Latest).await {
            Ok(backup) => JobSource::from_gzip(backup, usize::MAX)?,
            Err(error) if error.downcast_ref::<ApiError>().is_some_and(|error| error.status != 404) => {
                return Ok(writeln!(io::stderr(), "Warning: the pause may not be in the backup yet: {error}")?);
            }
            // There is no backup that could end the pause.
            Err(_) => return Ok(()),
        };
        if backup.jobs.iter().all(|job| job.disabled || !jobs.contains(&*job.name)) {
            return Ok(());
        }
        ensure!(
            started.elapsed() < BACKUP_TIMEOUT,
            "the jobs are paused, but not in the backup, so a restore could end the pause; see `dkron-ha status`"
        );
        sleep(POLL_INTERVAL).await;
    }
}
