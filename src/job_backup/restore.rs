//! Restores jobs in two passes that are both safe to interrupt and repeat.
//!
//! 1. [`create`] creates the missing jobs *paused*, which means disabled and with a
//!    [mark](crate::job_definitions::restore_mark) in their metadata. No restored job runs during this pass.
//! 2. [`enable`] enables the paused jobs, children first. It never creates a job, so a job that has already run and
//!    deleted itself does not come back.
//!
//! The end of the first pass must be recorded before the second begins. The sidecar records it in the backup Secret, and
//! [`restore_manually`] records it in one job's metadata.

use std::collections::BTreeSet;

use crate::common::job_error::JobError;
use crate::common::text::list_names;
use crate::dkron::{Dkron, DkronTransport};
use crate::job_definitions::apply::{Applied, Writer};
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::list::{JobList, JobListBuilder};
use crate::job_definitions::plan::{self, Goal, Origin, Scope};
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;
use crate::job_runs::earlier_runs::{ForbidJob, Obstacles};

/// A cluster's dkron, and the nodes that may still be running its jobs.
pub trait Target: DkronTransport {
    /// Returns those of `jobs` that are not proven to be idle on every injected node.
    fn find_earlier_runs(&self, jobs: &[ForbidJob<'_>]) -> impl Future<Output = Obstacles> + Send;
}

/// The result of the first pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Created {
    pub applied: Applied,
    /// See [`plan::Plan::finished`].
    pub finished: Vec<String>,
    /// See [`plan::Plan::not_children`].
    pub not_children: Vec<String>,
}

/// The result of the second pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Enabled {
    /// The number of jobs whose mark was removed.
    pub count: usize,
    /// The jobs that stay paused with [`Mark::AwaitingRun`].
    pub waiting: Obstacles,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ManualRestore {
    /// `None` if an earlier restore had already created its jobs, so that this one only enabled them.
    pub created: Option<Created>,
    pub enabled: Enabled,
}

/// Reads all jobs of a cluster.
///
/// # Errors
/// Fails if the request fails, or if the jobs take more than `max_json_bytes`.
pub async fn read_jobs(dkron: &impl DkronTransport, max_json_bytes: usize) -> Result<JobList, JobError> {
    let mut builder = JobListBuilder::new(max_json_bytes);
    Dkron(dkron).for_each_job(|job| builder.add(job).map(drop)).await?;
    builder.finish()
}

/// Reads all jobs of a cluster for the planner.
///
/// # Errors
/// Fails if the request fails.
pub async fn list(dkron: &impl DkronTransport) -> Result<JobSource, JobError> {
    JobSource::from_listing(read_jobs(dkron, usize::MAX).await?)
}

/// Creates the `wanted` jobs that are not among the `existing` ones, paused with `mark`.
///
/// # Errors
/// Fails if a job could not be created but a retry may succeed.
pub async fn create(
    writer: &Writer<'_, impl DkronTransport>,
    wanted: &JobSource,
    existing: &[JobSummary],
    origin: Origin,
    mark: Mark,
) -> Result<Created, JobError> {
    let plan = plan::changes(&wanted.jobs, existing, Goal { scope: Scope::Missing, origin, mark });
    let mut applied = writer.apply(&plan.saves, wanted).await?;
    applied.rejected.extend(plan.rejected);
    applied.rejected.sort();
    let finished = plan.finished.into_iter().map(Into::into).collect();
    Ok(Created { applied, finished, not_children: plan.not_children.into_iter().map(Into::into).collect() })
}

/// Removes the marks of the selected jobs of `listed`, which enables them. A `forbid` job that a node may still be
/// running gets [`Mark::AwaitingRun`] instead.
///
/// # Errors
/// Fails if a request fails, or if dkron rejects a job.
pub async fn enable(
    writer: &Writer<'_, impl Target>,
    listed: &JobSource,
    is_selected: impl Fn(Mark, &str) -> bool,
) -> Result<Enabled, JobError> {
    let selected = select(listed, is_selected);
    // A job that stays disabled cannot start a second run, and one that a user has enabled is not held back again.
    let can_overlap = |job: &&&JobSummary| {
        job.forbids_overlap && (!job.disabled || job.has_pause) && job.mark != Some(Mark::Overridden)
    };
    let forbid_jobs = selected.iter().filter(can_overlap);
    let forbid_jobs: Vec<_> = forbid_jobs.map(|job| ForbidJob { name: &job.name, is_shell: job.is_shell }).collect();
    let waiting = if forbid_jobs.is_empty() { [].into() } else { writer.dkron.find_earlier_runs(&forbid_jobs).await };
    let new_mark = |job: &JobSummary| waiting.contains_key(&*job.name).then_some(Mark::AwaitingRun);
    let applied = writer.apply_all(&plan::change_marks(&listed.jobs, &selected, new_mark), listed).await?;
    if let Some(error) = applied.rejection() {
        return Err(JobError::transient(format!("failed to enable {}", error.detail)));
    }
    // The API server's pod proxy answers 404 once the leader's pod is gone, which looks like a job that was deleted.
    if applied.count < applied.planned {
        let paused = read_jobs(writer.dkron, usize::MAX).await?.marks;
        let has_kept_old_mark =
            |job: &JobSummary| job.mark != new_mark(job) && paused.get(&*job.name).copied() == job.mark;
        if selected.iter().copied().any(has_kept_old_mark) {
            return Err(JobError::transient("some restored jobs are still disabled"));
        }
    }
    Ok(Enabled { count: selected.len() - waiting.len(), waiting })
}

fn select(listed: &JobSource, is_selected: impl Fn(Mark, &str) -> bool) -> Vec<&JobSummary> {
    listed.jobs.iter().filter(|job| job.mark.is_some_and(|mark| is_selected(mark, &job.name))).collect()
}

/// Deletes the selected jobs of `listed`.
///
/// # Errors
/// Fails if a request fails.
pub async fn delete(
    writer: &Writer<'_, impl DkronTransport>,
    listed: &JobSource,
    is_selected: impl Fn(&JobSummary) -> bool,
) -> Result<Applied, JobError> {
    let others: Vec<_> = listed.jobs.iter().filter(|job| !is_selected(job)).cloned().collect();
    let goal = Goal { scope: Scope::Exact, origin: Origin::Dkron, mark: Mark::Manual };
    let plan = plan::changes(&others, &listed.jobs, goal);
    let mut applied = writer.apply(&plan.deletions, listed).await?;
    applied.rejected.extend(plan.rejected);
    Ok(applied)
}

/// Restores the `wanted` jobs for a command. `existing` are the cluster's jobs.
///
/// # Errors
/// Fails if a request fails. The error says how to continue.
pub async fn restore_manually(
    writer: &Writer<'_, impl Target>,
    wanted: &JobSource,
    existing: JobSource,
    origin: Origin,
) -> Result<ManualRestore, JobError> {
    let advise = |error: JobError, advice: &str| JobError::new(error.code, format!("{}; {advice}", error.detail));
    let (mut result, listed) = restore_all_but_last(writer, wanted, existing, origin)
        .await
        .map_err(|error| advise(error, "run the command again with --missing"))?;
    // Once this mark is gone, a repeated restore would create one-off jobs again that have already run.
    let last = list_names(select(&listed, is_last).iter().map(|job| &*job.name));
    let advice = format!("only if job {last} is still disabled, run the command again with --missing");
    let enabled = enable(writer, &listed, is_last).await.map_err(|error| advise(error, &advice))?;
    result.enabled.count += enabled.count;
    result.enabled.waiting.extend(enabled.waiting);
    Ok(result)
}

/// Selects the job whose mark records that the first pass of a manual restore is complete. It is enabled last.
fn is_last(mark: Mark, _name: &str) -> bool {
    mark == Mark::ManualComplete
}

/// Runs the first pass, unless an interrupted restore has completed it, and enables all jobs except [the
/// last](is_last). Also returns the latest listing of the cluster's jobs.
async fn restore_all_but_last(
    writer: &Writer<'_, impl Target>,
    wanted: &JobSource,
    existing: JobSource,
    origin: Origin,
) -> Result<(ManualRestore, JobSource), JobError> {
    let (mut listed, mut created) = (existing, None);
    let is_resumed = !select(&listed, is_last).is_empty();
    let names: BTreeSet<_> = wanted.jobs.iter().map(|job| &*job.name).collect();
    let is_paused = |mark, name: &str| mark == Mark::Manual && (is_resumed || names.contains(name));
    if !is_resumed {
        let result = create(writer, wanted, &listed.jobs, origin, Mark::Manual).await?;
        if result.applied.planned > 0 {
            listed = list(writer.dkron).await?;
        }
        if record_first_pass(writer, &listed, is_paused).await? {
            listed = list(writer.dkron).await?;
        }
        created = Some(result);
    }
    let enabled = enable(writer, &listed, is_paused).await?;
    Ok((ManualRestore { created, enabled }, listed))
}

/// Gives one of the paused jobs [`Mark::ManualComplete`] if a one-off job is among them, and returns whether one is.
async fn record_first_pass(
    writer: &Writer<'_, impl DkronTransport>,
    listed: &JobSource,
    is_paused: impl Fn(Mark, &str) -> bool,
) -> Result<bool, JobError> {
    let paused = select(listed, is_paused);
    if !paused.iter().any(|job| job.ephemeral) {
        return Ok(false);
    }
    // That job is enabled last, so it must have no paused ancestor.
    let [_, mut topmost] = plan::change_marks(&listed.jobs, &paused, |_| Some(Mark::ManualComplete));
    topmost.truncate(1);
    if writer.apply(&topmost, listed).await?.count == 0 {
        return Err(JobError::transient("a client has changed a restored job"));
    }
    Ok(true)
}
