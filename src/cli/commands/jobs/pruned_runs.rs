//! Lets the runs of the jobs that `dkron-ha jobs apply` is going to delete come to an end.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;
use tokio::time::sleep;

use super::leader::{Leader, MAX_SAVES, RUN_DELAY, list_settled, note, report_rejected};
use super::zones;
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

/// Disables the pruned jobs, and waits until neither they nor their children run.
///
/// Only the topmost jobs are disabled, so that a run in progress still starts its children. While some family has a run,
/// the others stay enabled, because the apply may yet fail.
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
    let (mut began, mut was_idle, mut has_told, mut repeats) = (Instant::now(), false, false, 0);
    let mut relisted = None;
    while !removed.is_empty() {
        let listed = relisted.as_ref().unwrap_or(input.existing);
        let pruned: Vec<_> = listed.jobs.iter().filter(|job| removed.contains(&*job.name)).collect();
        let families = plan::with_descendants(&listed.jobs, &pruned);
        let mut enabled: Vec<_> = pruned.iter().copied().filter(can_start).collect();
        let running = writer.dkron.find_running(&families).await?;
        if let Some(running) = &running {
            ensure!(began.elapsed() <= timeout, "{running}; wait for the end, or raise --timeout");
            if !std::mem::replace(&mut has_told, true) {
                writeln!(io::stderr(), "Waiting before the prune, because {running}")?;
            }
            let busy = families.iter().copied().filter(|job| running.jobs.contains(&*job.name));
            let parents = plan::find_ancestors(busy, &plan::by_name(families.iter().copied()));
            let is_busy = |job: &&JobSummary| running.jobs.contains(&*job.name) || parents.contains_key(&*job.name);
            // Once a further family has started, all are disabled, or their runs could follow each other for ever.
            if stopped.is_empty() || !enabled.iter().any(is_busy) {
                enabled.retain(is_busy);
            }
        }
        let is_idle = running.is_none() && enabled.is_empty();
        if is_idle && was_idle {
            break;
        }
        was_idle = is_idle;
        if enabled.is_empty() {
            sleep(RUN_DELAY).await;
        } else {
            repeats += usize::from(enabled.iter().any(|job| stopped.contains_key(&job.name)));
            ensure!(repeats < MAX_SAVES, "cannot keep {} disabled", list_names(enabled.iter().map(|job| &*job.name)));
            began = Instant::now();
            stopped.extend(enabled.iter().map(|job| (job.name.clone(), Timestamp::now())));
            let phases = plan::change_marks(&listed.jobs, &enabled, |_| Some(Mark::Applying));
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

/// Names those of the `stopped` jobs of `source` that have been due meanwhile. The audit ignores a disabled job.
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
        skipped.extend(due.is_some_and(|due| due < now && job.is_active_at(due)).then_some(&*summary.name));
    }
    Ok(note(
        skipped.into_iter(),
        "was due while this apply kept it from running; if that run is still needed, see `dkron-ha jobs run`",
    )?)
}
