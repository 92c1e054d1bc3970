//! `dkron-ha jobs pause` and `dkron-ha jobs resume`: begin and end a [maintenance window](crate::job_runs::pause).
//!
//! A paused job is disabled, and has its pauses in its metadata. It can have several, which differ in their reason or
//! in their scope, which is how the command has selected its jobs: by name, with `--owner` or with `--all`.
//!
//! Both commands take the cluster's lock, read the pauses of the selected jobs, add or remove one, and [`save`] the
//! jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use tokio::time::sleep;

use super::backup_wait::wait_for_backup;
use super::due_in_pause::DueInPause;
use super::leader::{Leader, RUN_DELAY, Session, change_jobs, note, save_until_settled};
use super::record::{Record, parse_owner};
use super::request::annotate;
use super::{place, zones};
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::cluster::observe_health::report_changed_jobs;
use crate::cli::exit::describe_error;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::progress::with_progress;
use crate::common::diagnostics::{JOB_NOT_AVAILABLE, RUN_IN_PROGRESS};
use crate::common::job_error::JobError;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::annotation;
use crate::common::text::{count_of, excerpt, list_names};
use crate::dkron::Dkron;
use crate::dkron::types::Job;
use crate::job_definitions::apply::Writer;
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::plan;
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;
use crate::job_runs::pause::{self, MAX_REASON_BYTES, Pause, PausedGroup, Pauses, Scope, Selection};
use crate::job_runs::zones::Zones;

#[derive(Debug, Args)]
pub struct PauseTarget {
    /// Names of the jobs
    #[arg(value_name = "JOB", required_unless_present_any = ["all", "owner"])]
    jobs: Vec<String>,
    /// Every job of the cluster
    #[arg(long, conflicts_with = "jobs")]
    all: bool,
    /// Every job that was applied with this --owner
    #[arg(long, value_name = "NAME", value_parser = parse_owner, conflicts_with = "jobs")]
    owner: Option<String>,
    /// Why the jobs are paused. It is shown by `status` and `jobs list`, and tells one pause from another
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
}

impl PauseTarget {
    /// Runs `jobs pause`. With `waits`, it also waits for the runs in progress, after it has released the lock.
    pub async fn pause(&self, client: &Client, period: SignedDuration, waits: bool) -> anyhow::Result<()> {
        let begin = async |session: Session<'_>| self.begin_pause(client, session, period).await;
        let (awaited, deadline) = change_jobs(client, self.set.as_deref(), "pause", begin).await?;
        if waits {
            let wait = self.wait_for_runs(client, awaited.iter().collect(), deadline);
            with_progress("Waiting for the runs in progress", wait).await?;
            writeln!(stdout(), "no run is in progress")?;
        }
        Ok(())
    }

    /// Runs `jobs resume`.
    pub async fn resume(&self, client: &Client) -> anyhow::Result<()> {
        change_jobs(client, self.set.as_deref(), "resume", async |session| self.end_pauses(session).await).await
    }

    /// Pauses the selected jobs. Returns them together with their descendants, and the planned end of the pause.
    async fn begin_pause(
        &self,
        client: &Client,
        Session { writer, listed, record }: Session<'_>,
        period: SignedDuration,
    ) -> anyhow::Result<(Vec<JobSummary>, Timestamp)> {
        ensure!(writer.dkron.is_injected, "nothing would alert for a forgotten pause; run `dkron-ha opt-in` first");
        let (since, reason) = (Timestamp::now(), self.reason().unwrap_or_default());
        let pause = Pause { until: since.checked_add(period)?, reason, since, scope: self.scope(), ..Pause::default() };
        let selected = self.select(&listed, record)?;
        // An `@after` job whose time has passed is left alone, because enabling it again would repeat its run.
        let needs_pause =
            |job: &&JobSummary| job.has_pause || (!job.disabled && job.repeats_from.is_none_or(|it| it > since));
        let (pausable, unpausable): (Vec<_>, Vec<_>) =
            selected.iter().copied().filter(needs_pause).partition(|job| allows_pause(job));

        let jobs = read_definitions(&listed, &pausable)?;
        let mut pauses = pauses_of(&jobs);
        pause::begin(&mut pauses, &pause);
        let saved = save(writer, &listed, &pauses).await;
        let saved =
            Box::pin(confirm_saves(writer.dkron, saved, report_changed_jobs(client, &writer.dkron.pod))).await?;

        print_paused(&saved, &pause)?;
        let unpausable = unpausable.into_iter().map(|job| &*job.name);
        note(unpausable, "not paused, because it has just been enabled through dkron; repeat this in a minute")?;

        let has_pauses = |backup: &JobSource| Ok(find_pauses(backup, &pauses)? == saved);
        // This is only a warning. A restore holds the jobs of a backup that has fallen behind, so they would not run.
        if let Err(error) = wait_for_backup(writer.dkron, has_pauses).await {
            writeln!(stderr(), "Warning: a restore could lose the pause: {}", describe_error(&error))?;
        }
        let awaited: Vec<_> = plan::with_descendants(&listed.jobs, &selected).into_iter().cloned().collect();
        Ok((awaited, pause.until))
    }

    /// Ends the pause that the arguments name, and prints what is resumed, what stays paused, and what was due.
    async fn end_pauses(&self, Session { writer, listed, record }: Session<'_>) -> anyhow::Result<()> {
        let (leader, scope) = (writer.dkron, self.scope());
        let selected: BTreeSet<_> = self.select(&listed, record)?.into_iter().map(|job| &job.name).collect();
        let paused: Vec<_> = listed.jobs.iter().filter(|job| job.has_pause && allows_pause(job)).collect();
        let mut jobs = read_definitions(&listed, &paused)?;
        // An owner's pause can also be on a job that another owner has taken over since.
        let has_own_pause = |job: &Job| Pauses::of(job).is_some_and(|all| all.iter().any(|it| it.scope == scope));
        jobs.retain(|job| selected.contains(&job.name) || (self.owner.is_some() && has_own_pause(job)));

        let before = pauses_of(&jobs);
        let mut after = before.clone();
        pause::end(&mut after, &scope, self.reason().as_deref());
        let is_changed = |(name, pauses): &(&str, Option<Pauses>)| pauses.is_none() || before[name] != *pauses;
        let changed: Selection<'_> = after.clone().into_iter().filter(is_changed).collect();
        let resume = async {
            let saved = save(writer, &listed, &changed).await;
            let now = Timestamp::now();
            Box::pin(confirm_saves(leader, saved, report_resume(leader, now))).await.map(|_| now)
        };
        let (resumed_at, local_zone) = tokio::join!(resume, zones::read_local(leader.client, &leader.pod));
        let now = resumed_at?;

        let resumed: Vec<_> = jobs.iter().filter(|job| after[&*job.name].is_none()).collect();
        writeln!(stdout(), "resumed {}", count_of(resumed.len(), "job"))?;
        let marked = resumed.iter().filter(|job| Mark::of(job).is_some_and(Mark::is_backed_up));
        note(marked.map(|job| &*job.name), "still disabled by a restore or an unfinished apply")?;
        self.report_remaining(&after, !changed.is_empty())?;

        if leader.is_injected {
            let zones = Zones::BuiltIn { local: local_zone.or(Zones::UTC.get("UTC")) };
            let due = DueInPause::count(&resumed, &zones, now);
            let place = place(leader.client, self.set.as_deref());
            writeln!(stdout(), "{}", due.describe(scope != Scope::All, &place, now))?;
        }
        Ok(())
    }

    /// Prints the pauses that the jobs still have `after` a resume. Fails if some remain and no job has changed, unless
    /// the same command has been run before.
    fn report_remaining(&self, after: &Selection<'_>, has_changed_jobs: bool) -> anyhow::Result<()> {
        let mut remaining = after.iter().filter_map(|(name, pauses)| Some((*name, pauses.clone()?)));
        for group in PausedGroup::gather(remaining.clone()) {
            writeln!(stdout(), "Still paused: {group}")?;
        }
        // A repeated command finds only the pauses that it has left alone before.
        let scope = self.scope();
        let was_left_before = |pauses: Pauses| match self.reason() {
            Some(reason) => pauses.ended_reason == Some(reason),
            None => pauses.iter().all(|pause| pause.outlasted.contains(&scope)),
        };
        let advice = "to end one of these pauses, select its jobs as `pause` did, and pass its --reason, or \
                      --reason '' if it has none";
        ensure!(
            has_changed_jobs || remaining.clone().all(|(_, pauses)| was_left_before(pauses)),
            "no pause was begun with these arguments; {advice}"
        );
        if remaining.next().is_some() {
            writeln!(stderr(), "Note: {advice}")?;
        }
        Ok(())
    }

    fn scope(&self) -> Scope {
        match &self.owner {
            Some(owner) => Scope::Owner(owner.clone()),
            None if self.all => Scope::All,
            None => Scope::Named,
        }
    }

    fn reason(&self) -> Option<String> {
        self.reason.as_ref().map(|reason| excerpt(reason, MAX_REASON_BYTES))
    }

    /// Returns the jobs that the arguments select. Fails for the name of a job or an owner that does not exist.
    fn select<'a>(&self, listed: &'a JobSource, record: anyhow::Result<Record>) -> anyhow::Result<Vec<&'a JobSummary>> {
        if let Some(owner) = &self.owner {
            let record = record?;
            let owned = record.select(owner)?;
            return Ok(listed.jobs.iter().filter(|job| owned.has(&job.name)).collect());
        }
        let mut unknown: BTreeSet<_> = self.jobs.iter().map(String::as_str).collect();
        let selected = listed.jobs.iter().filter(|job| self.all || unknown.remove(&*job.name)).collect();
        let detail = format!("no job is named {}; see `dkron-ha jobs list`", list_names(unknown.iter().copied()));
        ensure!(unknown.is_empty(), JobError::new(JOB_NOT_AVAILABLE, detail));
        Ok(selected)
    }

    /// Waits until none of the `jobs` runs. A run that dkron has just sent does not show yet, so they must be idle
    /// twice in a row.
    async fn wait_for_runs(&self, client: &Client, jobs: Vec<&JobSummary>, deadline: Timestamp) -> anyhow::Result<()> {
        let ensure_idle = async || {
            let leader = Leader::new(client, &find_leader_pod(client, self.set.as_deref()).await?);
            match leader.find_running(&jobs).await? {
                Some(running) => Err(anyhow::Error::msg(running.to_string())),
                None => Ok(()),
            }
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
            sleep(RUN_DELAY).await;
        }
    }
}

/// Prints how many jobs are paused, and the reason of the `saved` pause if that is not the `requested` one.
fn print_paused(saved: &BTreeMap<Box<str>, Pauses>, requested: &Pause) -> io::Result<()> {
    let count = count_of(saved.len(), "job");
    writeln!(stdout(), "paused {count}; an alert fires unless you resume by {:.0}", requested.until)?;
    let has_other_reason = |pause: &&Pause| pause.until == requested.until && pause.reason != requested.reason;
    if let Some(pause) = saved.values().flat_map(Pauses::iter).filter(has_other_reason).min() {
        let reason = excerpt(&pause.reason, MAX_REASON_BYTES);
        writeln!(stdout(), "these jobs were already paused; this pause has the reason \"{reason}\"")?;
    }
    Ok(())
}

fn allows_pause(job: &JobSummary) -> bool {
    job.mark.is_none_or(Mark::allows_pause)
}

fn read_definitions(listed: &JobSource, jobs: &[&JobSummary]) -> anyhow::Result<Vec<Job>> {
    let mut definitions = listed.definitions(jobs.iter().copied());
    jobs.iter().map(|job| Ok(Job::from_definition(definitions.take(job)?.get())?)).collect()
}

fn pauses_of(jobs: &[Job]) -> Selection<'_> {
    jobs.iter().map(|job| (&*job.name, Pauses::of(job))).collect()
}

/// The pauses that the `selected` jobs have in `listed`, by the job's name.
fn find_pauses(listed: &JobSource, selected: &Selection<'_>) -> anyhow::Result<BTreeMap<Box<str>, Pauses>> {
    let paused: Vec<_> = listed.jobs.iter().filter(|job| job.has_pause && selected.contains_key(&*job.name)).collect();
    Ok(read_definitions(listed, &paused)?
        .into_iter()
        .filter_map(|job| Some((job.name.clone(), Pauses::of(&job)?)))
        .collect())
}

/// Gives the jobs these pauses, and again if dkron changes them back. Returns those that they have in the end.
async fn save(
    writer: &Writer<'_, Leader<'_>>,
    listed: &JobSource,
    pauses: &Selection<'_>,
) -> anyhow::Result<BTreeMap<Box<str>, Pauses>> {
    let save = async |listed: &JobSource, jobs: Vec<&JobSummary>| {
        let phases = plan::change_pauses(&listed.jobs, &jobs, |job| pauses[&*job.name].as_ref());
        writer.apply_all(&phases, listed).await?.rejection().map_or(Ok(()), Err)
    };
    let is_selected = |job: &&JobSummary| pauses.contains_key(&*job.name);
    save(listed, listed.jobs.iter().filter(is_selected).collect()).await?;
    let save_again = async |current: &JobSource| {
        let found = find_pauses(current, pauses)?;
        // A job that its owner has disabled meanwhile stays as it is.
        let differs =
            |job: &&JobSummary| (job.has_pause || !job.disabled) && found.get(&job.name) != pauses[&*job.name].as_ref();
        let left: Vec<_> = current.jobs.iter().filter(is_selected).filter(differs).collect();
        if left.is_empty() {
            return Ok(false);
        }
        save(current, left).await?;
        Ok(true)
    };
    if pauses.is_empty() {
        return Ok(BTreeMap::new());
    }
    find_pauses(&save_until_settled(writer.dkron, save_again).await?, pauses)
}

/// Returns the result of [`save`], if the leader's scheduler is still running. It tells the sidecar even after a
/// failure, because some jobs may have changed.
async fn confirm_saves<T>(
    leader: &Leader<'_>,
    saved: anyhow::Result<T>,
    tell_sidecar: impl Future<Output = ()>,
) -> anyhow::Result<T> {
    let advice = "not all jobs were changed; it is safe to repeat the command";
    let confirm = async {
        let saved = saved.context(advice)?;
        // A new leader's scheduler ignores what is saved before it starts, and a former leader's list may be outdated.
        let is_running = Dkron(leader).is_scheduler_running().await.context(advice)?;
        ensure!(is_running != Some(false), "the leader has changed; repeat the command");
        Ok(saved)
    };
    let (confirmed, ()) = tokio::join!(confirm, tell_sidecar);
    confirmed
}

/// Tells the leader's sidecar that jobs have just been resumed. Otherwise a `jobs run` that follows at once may find its
/// job still paused.
async fn report_resume(leader: &Leader<'_>, now: Timestamp) {
    if leader.is_injected {
        let name = leader.pod.metadata.name();
        let annotated = annotate(leader.client, name, annotation::RESUMED_AT, Some(now.to_string()));
        _ = tokio::join!(annotated, report_changed_jobs(leader.client, &leader.pod));
    }
}
