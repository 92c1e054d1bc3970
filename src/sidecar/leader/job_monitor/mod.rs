//! Watches whether jobs are running while this server is the leader. It unblocks jobs whose result was lost, reports the
//! runs that were missed, and starts those whose job asks for catch-up. It also runs the [job backup](super::backup),
//! which needs a running scheduler too.
//!
//! | module | purpose | I/O |
//! | --- | --- | --- |
//! | `proof` | whether the run behind an unfinished execution has ended | no |
//! | `scan` | whose executions to read next | no |
//! | `unblock` | finds and closes lost executions | yes |
//! | `audit` | runs the audit, publishes its Events, and writes the scheduler's heartbeat | yes |
//! | `pods` | watches the namespace's dkron pods | yes |
//! | `findings` | publishes what is wrong with the cluster | yes |
//! | `records` | the Lease and the ConfigMap | yes |

mod audit;
mod findings;
mod pods;
mod proof;
mod records;
mod scan;
mod unblock;

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::backup;
use super::context::Context;
use crate::job_runs::report::SchedulerStart;
use crate::job_runs::status::{BackupStatus, JobsStatus, SchedulerState};
use audit::{AuditLoop, Sighting};
use pods::Pods;
use proof::Terminations;
use unblock::Unblocker;

/// Each job lengthens the interval between two checks of the scheduler by this much, because dkron's answer lists all
/// jobs.
const SCHEDULER_POLL_DELAY_PER_JOB: Duration = Duration::from_millis(1);

/// The number of consecutive polls that may fail to show this server as the leader before monitoring stops.
const TOLERATED_LEADER_POLLS: u32 = 6;

/// If the scheduler is seen this much later than planned, the pod may have been frozen in between.
const MAX_SIGHTING_DELAY: Duration = Duration::from_secs(10);

/// Monitors the jobs whenever this server is the leader.
pub async fn run(context: Context, mut is_leader: watch::Receiver<bool>) {
    let pods = Pods::default();
    let monitor = async {
        while is_leader.wait_for(|is_leader| *is_leader).await.is_ok() {
            let mut audit = AuditLoop::new(&context);
            // Stopping at any point is safe. The stored mark only moves on once the runs before it have been reported.
            tokio::select! {
                () = monitor_scheduler(&context, &mut audit, &pods.terminations, is_leader.clone()) => {}
                () = findings::run(&context, &pods) => {}
                () = wait_for_lost_leadership(&context, &mut is_leader) => {}
            }
            context.status.send_replace(JobsStatus::default());
            context.metrics.set_backup_problem(None);
            context.metrics.set_findings(&[]);
            audit.record_stop().await;
        }
    };
    tokio::join!(monitor, pods.watch(&context));
}

/// Returns once dkron has not been the leader for several polls. A single poll can fail because dkron is busy.
async fn wait_for_lost_leadership(context: &Context, is_leader: &mut watch::Receiver<bool>) {
    let limit = context.config.timing.leader_poll_interval * TOLERATED_LEADER_POLLS;
    while is_leader.wait_for(|is_leader| !*is_leader).await.is_ok()
        && timeout(limit, is_leader.wait_for(|is_leader| *is_leader)).await.is_ok_and(|result| result.is_ok())
    {}
}

/// Waits for dkron's scheduler to start, and backs up and monitors the jobs until it stops.
async fn monitor_scheduler(
    context: &Context,
    audit: &mut AuditLoop<'_>,
    terminations: &watch::Sender<Terminations>,
    is_leader: watch::Receiver<bool>,
) {
    // A new leader's job list is incomplete until its scheduler has started.
    let mut idle_at = None;
    let began_at = Timestamp::now();
    context.status.send_modify(|status| status.waiting_since = Some(began_at));
    loop {
        let asked_at = Timestamp::now();
        match check_scheduler(context).await {
            Some(SchedulerState::Running | SchedulerState::Unknown) => break,
            Some(SchedulerState::Stopped) => idle_at = Some(asked_at),
            None if asked_at > idle_at.unwrap_or(began_at) + context.config.timing.backup_interval => {
                backup::report_blocked(context);
            }
            None => {}
        }
        sleep(context.config.timing.leader_poll_interval).await;
    }
    context.status.send_modify(|status| {
        status.waiting_since = None;
        status.backup = BackupStatus::Pending;
    });
    let started_by = Timestamp::now();
    if context.status.borrow().scheduler == SchedulerState::Unknown {
        sleep(context.config.timing.log_replay_delay).await;
    }
    let sighting = watch::Sender::new(Sighting { at: started_by, next_within: Duration::ZERO });
    let start = SchedulerStart { elected_by: began_at, idle_at, started_by, is_history_lost: false };
    let latest_jobs = watch::Sender::new(None);
    let work = async {
        let zone = context.local_zone().await;
        let unblocker = Unblocker::new(context, terminations, zone.clone());
        tokio::join!(
            unblocker.run(latest_jobs.subscribe()),
            audit.run(start, latest_jobs.subscribe(), zone, sighting.subscribe())
        );
    };
    tokio::select! {
        () = work => {}
        () = backup::run(context, &latest_jobs, is_leader) => {}
        () = follow_scheduler(context, &sighting) => {}
    }
}

/// Keeps `sighting` up to date, and returns when the scheduler has stopped or may have been interrupted.
async fn follow_scheduler(context: &Context, sighting: &watch::Sender<Sighting>) {
    let timing = context.config.timing;
    let mut previous: Option<Sighting> = None;
    let mut snapshots = context.snapshots.clone();
    loop {
        let at = Timestamp::now();
        let jobs = u32::try_from(context.status.borrow().count.unwrap_or(0)).unwrap_or(0);
        let interval = timing.scheduler_poll_interval + SCHEDULER_POLL_DELAY_PER_JOB * jobs;
        match check_scheduler(context).await {
            Some(SchedulerState::Stopped) => return,
            Some(_) if previous.is_some_and(|seen| at > seen.at + seen.next_within + MAX_SIGHTING_DELAY) => return,
            Some(_) => drop(sighting.send_replace(*previous.insert(Sighting { at, next_within: interval }))),
            None => {}
        }
        // The scheduler of a terminating pod is about to stop. Check it more often, so that the gap starts precisely.
        sleep(timing.leader_poll_interval).await;
        let terminating = snapshots.wait_for(|snapshot| snapshot.as_ref().is_some_and(|pod| pod.is_terminating));
        let _ = timeout(interval, terminating).await;
    }
}

/// Reads and publishes the scheduler's state. Returns `None` if the request fails.
async fn check_scheduler(context: &Context) -> Option<SchedulerState> {
    let state = match context.dkron().is_scheduler_running().await {
        Ok(Some(true)) => SchedulerState::Running,
        Ok(Some(false)) => SchedulerState::Stopped,
        Ok(None) => SchedulerState::Unknown,
        Err(error) => {
            tracing::debug!(%error, "failed to ask dkron whether its scheduler is running");
            return None;
        }
    };
    context.status.send_modify(|status| status.scheduler = state);
    Some(state)
}
