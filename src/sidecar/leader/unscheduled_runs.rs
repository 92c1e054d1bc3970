//! Delays a stop of the leader until the runs that were started by hand or by catch-up have ended.
//!
//! When dkron leaves, it waits for the runs that its scheduler has started, and loses the results of all others. It
//! cannot stop its scheduler without leaving, so the scheduler keeps starting jobs during this wait.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::context::Context;
use crate::common::text::list_names;
use crate::dkron::types::{Execution, Job};
use crate::dkron::{DkronError, if_found};
use crate::job_runs::schedule::Zoned;
use crate::job_runs::scheduled::is_scheduled_run;
use crate::job_runs::zones::Zones;

/// dkron lists no runs until it has noticed that a server is dead.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns once no such run is in progress, with its retries and children, or dkron cannot say.
pub async fn wait_for_end(context: &Context) {
    let mut groups = BTreeSet::new();
    let mut listed_at = Instant::now();
    loop {
        match has_runs(context, &mut groups).await {
            Ok(false) => return,
            Ok(true) => listed_at = Instant::now(),
            Err(error) if groups.is_empty() && listed_at.elapsed() > LIST_TIMEOUT => {
                return tracing::warn!(%error, "failed to look for runs that were started by hand or by catch-up");
            }
            Err(_) => {}
        }
        if !context.still_leads().await {
            return;
        }
        sleep(context.config.timing.leader_poll_interval).await;
    }
}

/// Returns whether a run has to be waited for. `groups` holds the [`Execution::group`] of each run that is being waited
/// for. Once those have all ended, they are replaced with the runs that have begun meanwhile.
async fn has_runs(context: &Context, groups: &mut BTreeSet<i64>) -> Result<bool, DkronError> {
    let dispatched = context.dkron().dispatched_executions().await?;
    if dispatched.iter().any(|run| groups.contains(&run.group)) {
        return Ok(true);
    }
    let runs = find(context, &dispatched).await?;
    if !runs.is_empty() {
        let names = list_names(runs.iter().map(|run| &*run.job_name));
        tracing::info!("delaying the stop for runs that were started by hand or by catch-up: {names}");
    }
    *groups = runs.iter().map(|run| run.group).collect();
    Ok(!groups.is_empty())
}

/// Returns those of the `dispatched` executions that the scheduler has not started.
async fn find(context: &Context, dispatched: &[Execution]) -> Result<Vec<Execution>, DkronError> {
    let names: BTreeSet<_> = dispatched.iter().map(|run| &*run.job_name).collect();
    let mut unscheduled = Vec::new();
    for name in names {
        let Some(job) = if_found(context.dkron().job(name).await)? else { continue };
        let zones = read_zone(context, &job).await;
        let runs = dispatched.iter().filter(|run| run.job_name == name);
        let is_unscheduled = |run: &&Execution| !is_scheduled_run(run, &job, &zones, dispatched);
        unscheduled.extend(runs.filter(is_unscheduled).cloned());
    }
    Ok(unscheduled)
}

async fn read_zone(context: &Context, job: &Job) -> Zones {
    let name = Zoned::new(&job.schedule, &job.timezone).zone;
    Zones::OfDkron([(name.into(), context.read_zone(name).await.ok().flatten())].into())
}
