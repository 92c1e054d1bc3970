//! Finishes the replacement of a pod: compares the cluster's jobs with the saved ones, and names the runs that were
//! lost. A run is lost if it was due and did not start, or if a rollout has stopped its pod.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use tokio::time::sleep;

use super::observe::Observed;
use super::{quiet_moment, records};
use crate::cli::commands::jobs::leader::{Leader, note, report_rejected, report_waiting};
use crate::cli::terminal::output::stdout;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::text::{count_of, list_names};
use crate::dkron::types::Job;
use crate::dkron::{Dkron, if_found};
use crate::job_backup::restore;
use crate::job_definitions::apply::{Distance, Progress, Writer};
use crate::job_definitions::one_off::Unobserved;
use crate::job_definitions::plan::Origin;
use crate::job_definitions::source::JobSource;
use crate::job_runs::schedule::every_period;

/// A run that was due has an execution after this time.
const START_DELAY: Duration = Duration::from_secs(2);

/// Restores the jobs of an only server without a volume, or else makes sure that none is missing. Names the lost runs,
/// deletes the saved jobs, and returns the number of those runs.
pub async fn finish(client: &Client, observed: &Observed) -> anyhow::Result<usize> {
    let (Some(saved), Some(pod)) = (&observed.saved, observed.leader()) else { return Ok(0) };
    let leader = Leader::new(client, pod);
    let secret = records::secret_name(observed.name());
    let since = saved.replacement.since;
    let mut before = JobSource::from_gzip(saved.jobs.clone(), usize::MAX)?;
    let after = restore::list(&leader).await?;

    let has_new_server = observed.nodes.iter().any(|node| node.is_server && node.created_at >= since);
    if has_new_server && observed.may_lose_jobs() {
        restore_jobs(&leader, &mut before, after, since, &secret).await?;
    } else {
        ensure_none_is_gone(&before, &after, &secret)?;
    }

    let window = since..Timestamp::now();
    let starts_are_stored_at = Instant::now() + START_DELAY;
    let dkron = Dkron(&leader);
    let jobs = dkron.jobs().await?;
    let killed = report_killed_runs(&dkron, observed, &jobs, since).await?;
    let missed = report_missed_runs(&dkron, &jobs, &before, window, starts_are_stored_at).await?;
    records::delete(client, observed.name()).await?;
    Ok(killed + missed)
}

async fn restore_jobs(
    leader: &Leader<'_>,
    saved: &mut JobSource,
    existing: JobSource,
    saved_at: Timestamp,
    secret: &str,
) -> anyhow::Result<()> {
    let writer = Writer { dkron: leader, distance: Distance::Remote, progress: &Progress::default() };
    let unobserved = Unobserved { backed_up_at: saved_at, now: Timestamp::now(), outage: None };
    let one_off = saved.disable_one_off_jobs(unobserved);
    let restored = Box::pin(restore::restore_manually(&writer, saved, existing, Origin::Dkron)).await?;
    report_waiting(&restored.enabled)?;
    if let Some(created) = restored.created {
        report_rejected(&created.applied).with_context(|| format!("the jobs stay in the Secret {secret}"))?;
        writeln!(stdout(), "restored {}, without history", count_of(created.applied.count, "job"))?;
        note(
            one_off.iter().map(String::as_str),
            "restored as disabled, because it may have run; check whether it has",
        )?;
    }
    Ok(())
}

fn ensure_none_is_gone(before: &JobSource, after: &JobSource, secret: &str) -> anyhow::Result<()> {
    let names: BTreeSet<_> = after.jobs.iter().map(|job| &job.name).collect();
    let gone = before.jobs.iter().filter(|job| !job.ephemeral && !names.contains(&job.name));
    let missing = list_names(gone.map(|job| &*job.name));
    ensure!(
        missing.is_empty(),
        "these jobs are gone: {missing}; if a client has deleted them, delete the Secret {secret}, and otherwise see \
         `dkron-ha explain DKHA-519`"
    );
    Ok(())
}

/// Names the runs that were due in `window` and neither started nor were rightly skipped, and returns their number. The
/// due times of `@every` jobs are unknown.
async fn report_missed_runs(
    dkron: &Dkron<'_, Leader<'_>>,
    jobs: &[Job],
    before: &JobSource,
    window: Range<Timestamp>,
    starts_are_stored_at: Instant,
) -> anyhow::Result<usize> {
    let mut count = 0;
    for job in jobs.iter().filter(|job| every_period(&job.schedule).is_none()) {
        let was_due = !quiet_moment::due_times(job, window.clone()).is_empty();
        if !was_due || before.jobs.iter().all(|old| old.name != job.name) {
            continue;
        }
        sleep(starts_are_stored_at.saturating_duration_since(Instant::now())).await;
        let Some(executions) = if_found(dkron.executions(&job.name).await)? else { continue };
        let times = quiet_moment::lost_runs(job, &executions, window.clone());
        if let Some(first) = times.first() {
            let (runs, name) = (count_of(times.len(), "run"), list_names([&*job.name]));
            writeln!(stdout(), "lost: {runs} of {name}, from {first:.0}")?;
        }
        count += times.len();
    }
    Ok(count)
}

/// Names the runs that a rollout has cut off since `since`, and returns their number.
async fn report_killed_runs(
    dkron: &Dkron<'_, Leader<'_>>,
    observed: &Observed,
    jobs: &[Job],
    since: Timestamp,
) -> anyhow::Result<usize> {
    let rollouts: Vec<_> = observed.nodes.iter().filter_map(|node| node.manner.rollout()).collect();
    if rollouts.is_empty() {
        return Ok(0);
    }
    // dkron waits for minutes for the result from a pod whose network is gone.
    let (members, mut runs) = (dkron.members().await?, dkron.dispatched_executions().await.unwrap_or_default());
    for job in jobs.iter().filter(|job| job.last_error >= Some(since)) {
        let mut failures = dkron.executions_with_causes(&job.name).await?;
        failures.retain(|run| !run.success && run.ended_at().is_some());
        let fails_by_itself = failures.iter().any(|run| run.ended_at() < Some(since));
        for run in failures {
            // A job that has failed before may have failed again, so only a missing result shows that it was cut off.
            let is_cut_off = run.lacks_result() || !fails_by_itself;
            if run.ended_at() >= Some(since) && is_cut_off {
                runs.push(run);
            }
        }
    }
    // A member stays alive for some seconds after its pod.
    let is_gone = |node: &str| {
        let has_pod = observed.pods.iter().chain(&observed.bystanders).any(|pod| pod.metadata.name() == node);
        let is_alive = members.iter().any(|member| member.is_alive() && member.name == node);
        let is_of_rollout = rollouts.iter().any(|rollout| node.starts_with(&format!("{}-", rollout.name)));
        !has_pod && (!is_alive || is_of_rollout)
    };
    runs.retain(|run| run.has_started() && is_gone(&run.node_name));
    for run in &runs {
        let (job, node) = (list_names([&*run.job_name]), list_names([&*run.node_name]));
        writeln!(stdout(), "lost: the run of {job} from {:.0} did not succeed before {node} stopped", run.started_at)?;
    }
    Ok(runs.len())
}
