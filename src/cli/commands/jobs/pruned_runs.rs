//! Lets the runs of the jobs that `dkron-ha jobs apply` is going to delete come to an end.
//!
//! Those are the pruned jobs. A family is such a job together with its children, and theirs. [`stop`] disables the jobs
//! and waits for their runs. A job can be due while it is disabled, so [`report_skipped`] and [`report_delay`] tell the
//! user afterwards which jobs have skipped a run.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;
use tokio::time::sleep;

use super::leader::{Leader, MAX_SAVES, RUN_DELAY, list_settled, note, report_rejected};
use super::zones;
use crate::cli::terminal::output::stderr;
use crate::common::text::list_names;
use crate::dkron::types::Job;
use crate::job_definitions::apply::Writer;
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::files::wanted::Checked;
use crate::job_definitions::plan::{self, Action};
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::Zones;

/// Since when each of some jobs has been kept from running.
pub type Stopped = BTreeMap<Box<str>, Timestamp>;

/// Disables the pruned jobs, and waits until neither they nor their children run. Adds each job that it disables to
/// `stopped`, which the caller also needs after a failure.
///
/// Only the topmost jobs are disabled, so that a run in progress still starts its children. While some family has a
/// run, the others stay enabled, because the apply may yet fail.
pub async fn stop(
    writer: &Writer<'_, Leader<'_>>,
    Checked { input, wanted, plan, .. }: &Checked<'_>,
    timeout: Duration,
    stopped: &mut Stopped,
) -> anyhow::Result<()> {
    let removed: BTreeSet<_> =
        plan.steps().map(|step| &*step.job.name).filter(|it| wanted.pruned.contains(*it)).collect();
    // Enabling an `@after` job again would repeat its run.
    let can_start = |job: &&JobSummary| {
        (!job.disabled && matches!(job.mark, None | Some(Mark::Overridden)) && !removed.contains(&*job.parent))
            && job.repeats_from.is_none_or(|due| due > input.now)
    };
    // The timeout begins again whenever jobs are disabled.
    let mut wait_began = Instant::now();
    let mut was_idle = false;
    let mut has_announced_wait = false;
    // dkron can undo a save, so this counts the rounds in which a job had to be disabled once more.
    let mut repeated_saves = 0;
    let mut relisted = None;
    // `removed` never changes, so this condition only skips the loop if nothing is pruned.
    while !removed.is_empty() {
        let listed = relisted.as_ref().unwrap_or(input.existing);
        let pruned: Vec<_> = listed.jobs.iter().filter(|job| removed.contains(&*job.name)).collect();
        let families = plan::with_descendants(&listed.jobs, &pruned);
        let mut to_disable: Vec<_> = pruned.iter().copied().filter(can_start).collect();
        let running = writer.dkron.find_running(&families).await?;
        if let Some(running) = &running {
            ensure!(
                wait_began.elapsed() <= timeout,
                "{running}; wait for the end, raise --timeout, or use `dkron-ha jobs stop`"
            );
            if !has_announced_wait {
                has_announced_wait = true;
                writeln!(stderr(), "Waiting before the prune, because {running}")?;
            }
            let busy = families.iter().copied().filter(|job| running.jobs.contains(&*job.name));
            let parents = plan::find_ancestors(busy, &plan::by_name(families.iter().copied()));
            let is_busy = |job: &&JobSummary| running.jobs.contains(&*job.name) || parents.contains_key(&*job.name);
            // Once a further family has started, all are disabled, or their runs could follow each other for ever.
            if stopped.is_empty() || !to_disable.iter().any(is_busy) {
                to_disable.retain(is_busy);
            }
        }

        // A run that dkron has just sent does not show yet, so it takes two idle rounds in a row.
        let is_idle = running.is_none() && to_disable.is_empty();
        if is_idle && was_idle {
            break;
        }
        was_idle = is_idle;

        if to_disable.is_empty() {
            sleep(RUN_DELAY).await;
        } else {
            let was_disabled_before = to_disable.iter().any(|job| stopped.contains_key(&job.name));
            repeated_saves += usize::from(was_disabled_before);
            ensure!(
                repeated_saves < MAX_SAVES,
                "cannot keep {} disabled",
                list_names(to_disable.iter().map(|job| &*job.name))
            );
            wait_began = Instant::now();
            stopped.extend(to_disable.iter().map(|job| (job.name.clone(), Timestamp::now())));
            let phases = plan::change_marks(&listed.jobs, &to_disable, |_| Some(Mark::Applying));
            report_rejected(&writer.apply_all(&phases, listed).await?)?;
        }
        relisted = Some(list_settled(writer.dkron).await?);
    }
    Ok(())
}

/// Names the jobs that may have skipped a run in an apply that has succeeded.
pub async fn report_delay(leader: &Leader<'_>, checked: &Checked<'_>, stopped: &Stopped) -> anyhow::Result<()> {
    let Checked { input, wanted, plan, .. } = checked;
    let left = input.existing.jobs.iter().filter(|job| job.mark == Some(Mark::Applying) && input.owned.has(&job.name));
    note(
        left.map(|job| &*job.name),
        "was left disabled by an earlier apply, and has skipped any run that was due since",
    )?;
    let created: Vec<_> = plan.steps().filter(|step| step.action == Action::Create).map(|step| step.job).collect();
    if stopped.is_empty() || created.is_empty() {
        return Ok(());
    }
    // A job that was only renamed is reported under its old name, which may have run for a part of the wait.
    let pruned = input.existing.jobs.iter().filter(|job| wanted.pruned.contains(&*job.name));
    let renamed: BTreeSet<_> = pruned.map(|job| job.digest).collect();
    let new = created.into_iter().filter(|job| !renamed.contains(&job.digest));
    report_skipped(leader, input.existing, stopped).await?;
    report_skipped(leader, &wanted.source, &new.map(|job| (job.name.clone(), input.now)).collect()).await
}

/// Names those of the `stopped` jobs of `source` that have been due meanwhile. Nothing else reports them, because the
/// sidecar's search for missed runs ignores a disabled job.
pub async fn report_skipped(leader: &Leader<'_>, source: &JobSource, stopped: &Stopped) -> anyhow::Result<()> {
    if stopped.is_empty() {
        return Ok(());
    }
    let (now, local) = (Timestamp::now(), zones::read_local(leader.client, &leader.pod).await);
    let zones = Zones::BuiltIn { local: local.or(Zones::UTC.get("UTC")) };
    let jobs = source.jobs.iter().filter(|job| !job.disabled && stopped.contains_key(&job.name));
    let (mut definitions, mut skipped) = (source.definitions(jobs.clone()), Vec::new());
    for summary in jobs {
        let job = Job::from_definition(definitions.take(summary)?.get())?;
        let due = Schedule::of(&job, &zones).ok().and_then(|schedule| schedule.next_after(stopped[&job.name]));
        if due.is_some_and(|due| due < now && job.is_active_at(due)) {
            skipped.push(&*summary.name);
        }
    }
    Ok(note(
        skipped.into_iter(),
        "was due while this apply kept it from running; if that run is still needed, see `dkron-ha jobs run`",
    )?)
}
