//! Waits for the runs that were started by hand or by catch-up. When dkron leaves, it waits for those of its scheduler,
//! and loses the results of all others. It cannot stop its scheduler without leaving, so that goes on meanwhile.

use std::collections::BTreeSet;

use tokio::time::sleep;

use super::context::Context;
use crate::common::text::list_names;
use crate::dkron::types::{Execution, Job};
use crate::dkron::{DkronError, if_found};
use crate::job_runs::schedule::Zoned;
use crate::job_runs::scheduled::is_scheduled_run;
use crate::job_runs::zones::Zones;

/// Returns once the runs that are in progress now have ended, with their retries and children.
pub async fn wait_for_end(context: &Context) {
    // dkron lists no runs while a server does not answer. It then lacks a quorum, or will soon.
    let Ok(runs) = find(context).await else { return };
    if runs.is_empty() {
        return;
    }
    let names = list_names(runs.iter().map(|run| &*run.job_name));
    tracing::info!("delaying the stop for runs that were started by hand or by catch-up: {names}");
    let groups: BTreeSet<_> = runs.iter().map(|run| run.group).collect();
    while context.is_leader().await {
        let dispatched = context.dkron().dispatched_executions().await;
        if dispatched.is_ok_and(|runs| runs.iter().all(|run| !groups.contains(&run.group))) {
            return;
        }
        sleep(context.config.timing.leader_poll_interval).await;
    }
}

async fn find(context: &Context) -> Result<Vec<Execution>, DkronError> {
    let dispatched = context.dkron().dispatched_executions().await?;
    let names: BTreeSet<_> = dispatched.iter().map(|run| &*run.job_name).collect();
    let mut unscheduled = Vec::new();
    for name in names {
        let Some(job) = if_found(context.dkron().job(name).await)? else { continue };
        let zones = read_zone(context, &job).await;
        let runs = dispatched.iter().filter(|run| run.job_name == name);
        let is_unscheduled = |run: &&Execution| !is_scheduled_run(run, &job, &zones, &dispatched);
        unscheduled.extend(runs.filter(is_unscheduled).cloned());
    }
    Ok(unscheduled)
}

async fn read_zone(context: &Context, job: &Job) -> Zones {
    let name = Zoned::new(&job.schedule, &job.timezone).zone;
    Zones::OfDkron([(name.into(), context.read_zone(name).await.ok().flatten())].into())
}
