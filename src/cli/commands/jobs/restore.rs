//! `dkron-ha jobs restore`: creates the jobs of a file, or enables or discards those that a restore has held back.
//!
//! The sidecar holds the jobs of a backup that it cannot prove to be current: it creates them as disabled, and marks
//! them, until a person decides with `--enable` or `--discard`.

use std::collections::BTreeMap;
use std::io::Write as _;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::Client;

use super::files::ensure_no_mistakes;
use super::leader::{Session, change_jobs, note, report_rejected, report_waiting};
use crate::cli::terminal::output::stdout;
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::{count_of, list_names};
use crate::job_backup::restore::{self, Created, ManualRestore};
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::files::check::check_keys;
use crate::job_definitions::files::file::{self, FileJob};
use crate::job_definitions::files::wanted::{RETIRED_NOTE, find_retired};
use crate::job_definitions::plan::{self, Origin, Rejected};
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;

/// Creates the jobs of the `files`. Without `allow_existing`, which is `--missing`, the cluster must have no job.
pub async fn from_files(
    client: &Client,
    set: Option<&str>,
    files: &[FileJob],
    allow_existing: bool,
) -> anyhow::Result<()> {
    ensure_no_mistakes(&check_keys(files, |_| true))?;
    let wanted = file::to_source(files.iter().map(|job| &job.fields))?;
    let mut held = Vec::new();
    let applying = wanted.jobs.iter().filter(|job| job.mark == Some(Mark::Applying)).map(|job| &*job.name);
    let create = async |Session { writer, listed: existing, .. }: Session<'_>| {
        held = find_held(&wanted, &existing);
        ensure!(allow_existing || existing.jobs.is_empty(), explain_existing_jobs(&existing));
        let origin = Origin::File { now: Timestamp::now() };
        let result = Box::pin(restore::restore_manually(writer, &wanted, existing, origin)).await;
        result.context("the restore was interrupted")
    };
    let ManualRestore { created, enabled } = change_jobs(client, set, "restore", create).await?;

    report_waiting(&enabled)?;
    let Some(Created { applied, finished, not_children }) = created else {
        let count = enabled.count;
        return Ok(writeln!(
            stdout(),
            "finished an interrupted restore: {count} jobs enabled, none created; \
             if that restore was of another file, run this command again"
        )?);
    };
    let existed = wanted.jobs.len().saturating_sub(applied.count + applied.rejected.len() + finished.len());
    writeln!(stdout(), "{} jobs created, {existed} already existed", applied.count)?;
    note(held.into_iter(), "held by an automatic restore, and disabled until `dkron-ha jobs restore --enable`")?;
    note(applying, "disabled, because it was exported during an apply; `dkron-ha jobs apply` of its file enables it")?;
    let finished_note = "not created, because the time of such an ephemeral job has passed, and it has probably run; \
                         to run it, give it a new time";
    note(finished.iter().map(String::as_str), finished_note)?;
    let link_note = "listed as a dependent by a job that is not its parent_job, and will not run after that job";
    note(not_children.iter().map(String::as_str), link_note)?;
    report_rejected(&applied)
}

/// Returns the `wanted` jobs that are held. For a job that exists, its mark in the cluster counts, and not the file's.
fn find_held<'a>(wanted: &'a JobSource, existing: &JobSource) -> Vec<&'a str> {
    let marks: BTreeMap<_, _> = existing.jobs.iter().map(|job| (&job.name, job.mark)).collect();
    let is_held = |job: &&JobSummary| marks.get(&job.name).unwrap_or(&job.mark).is_some_and(Mark::is_held);
    wanted.jobs.iter().filter(is_held).map(|job| &*job.name).collect()
}

fn explain_existing_jobs(existing: &JobSource) -> JobError {
    let advice = if existing.jobs.iter().any(|job| job.mark.is_some_and(Mark::is_held)) {
        "to replace those that a restore has held, run `dkron-ha jobs restore --discard` first"
    } else {
        "use --missing to create only the missing ones"
    };
    JobError::new(diagnostics::CLUSTER_HAS_JOBS, format!("found {} jobs; {advice}", existing.jobs.len()))
}

/// Runs `jobs restore --enable`.
pub async fn enable_held(client: &Client, set: Option<&str>) -> anyhow::Result<()> {
    let enabled = change_jobs(client, set, "restore", async |Session { writer, listed, .. }| {
        let result = restore::enable(writer, &listed, |mark, _| mark.is_held() || mark == Mark::AwaitingRun).await;
        result.context("not all jobs were enabled; run the command again")
    })
    .await?;
    writeln!(stdout(), "{} enabled, except for any that was disabled in the backup", count_of(enabled.count, "job"))?;
    report_waiting(&enabled)
}

/// Runs `jobs restore --discard`. A held job is retired instead, which means disabled but kept, if deleting it would
/// make dkron erase another job's executions.
pub async fn discard_held(client: &Client, set: Option<&str>) -> anyhow::Result<()> {
    let applied = change_jobs(client, set, "restore", async |Session { writer, listed, .. }| {
        let (held, others): (Vec<_>, Vec<_>) = listed.jobs.iter().partition(|job| job.mark.is_some_and(Mark::is_held));
        let retired = find_retired(&held, &others);
        let is_deleted = |job: &JobSummary| job.mark.is_some_and(Mark::is_held) && !retired.contains_key(&*job.name);
        let advice = "not all jobs were discarded; run the command again";
        // The retired jobs lose their mark first, because a deletion changes the children that its parent lists.
        let staying = held.into_iter().filter(|job| !is_deleted(job));
        let staying: Vec<_> = staying.map(|job| JobSummary { disabled: true, ..job.clone() }).collect();
        let unmarked = plan::change_marks(&listed.jobs, &staying.iter().collect::<Vec<_>>(), |_| None);
        let still_held = writer.apply_all(&unmarked, &listed).await.context(advice)?.rejected;
        note(retired.keys().map(String::as_str), RETIRED_NOTE)?;
        let mut applied = restore::delete(writer, &listed, is_deleted).await.context(advice)?;
        applied.rejected.extend(still_held);
        Ok(applied)
    })
    .await?;
    writeln!(stdout(), "{} deleted", count_of(applied.count, "held job"))?;
    let describe = |rejected: &Rejected| format!("{} stays: {}", list_names([&*rejected.job]), rejected.cause);
    ensure!(applied.rejected.is_empty(), applied.rejected.iter().map(describe).collect::<Vec<_>>().join("; "));
    Ok(())
}
