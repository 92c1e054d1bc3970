//! Saves the jobs when the wrapper is about to stop the leader's dkron. Without volumes, their only other copy ends
//! with that process.
//!
//! Before the stop, [`save`] asks the [reader of the job list](super::job_list) for extra rounds of the backup. dkron
//! then stops its scheduler, which ends that reader, but accepts changes until its runs have ended.
//! [`follow_leaving_leader`] backs those up.

use std::sync::atomic::Ordering;
use std::time::Instant;

use k8s_openapi::jiff::Timestamp;
use tokio::time::{sleep, timeout, timeout_at};

use super::backup_environment::PodEnvironment;
use super::context::Context;
use crate::common::diagnostics::BACKUP_TOO_LARGE;
use crate::job_backup::restore;
use crate::job_backup::sync::Synchronizer;
use crate::job_definitions::list;

/// A client can change a job while a round writes the Secret, so rounds are repeated until one finds nothing to save.
const MAX_ROUNDS: usize = 4;

/// Makes one attempt. With a `deadline`, the stop loses the jobs, and further attempts follow while they may be unsaved.
pub async fn save(context: &Context, deadline: Option<tokio::time::Instant>) {
    // A sidecar that has never reached the API server does not know whether the backup is on.
    if context.snapshots.borrow().as_ref().is_some_and(|pod| !pod.backup_enabled) {
        return;
    }
    context.stop_loses_jobs.store(deadline.is_some(), Ordering::Relaxed);
    let timing = context.config.timing;
    let attempt = async || timeout(timing.last_backup_timeout, run_rounds(context)).await == Ok(true);
    let is_done = attempt().await;
    if is_done {
        return;
    }
    let Some(deadline) = deadline else { return };
    tracing::warn!("delaying the stop, because the backup may lack changes of the jobs, and the server has no volume");
    let retry = async {
        // Without leadership, the jobs can be neither changed nor saved.
        while context.still_leads().await && !attempt().await {
            sleep(timing.retry_delay).await;
        }
    };
    let _ = timeout_at(deadline, retry).await;
}

/// Asks for rounds of the backup until one finds nothing to save. Returns false if a later attempt may save more.
async fn run_rounds(context: &Context) -> bool {
    let mut rounds = context.backup_round.subscribe();
    let mut needs_retry = true;
    for _ in 0..MAX_ROUNDS {
        let asked_at = Instant::now();
        context.last_backup.notify_one();
        let answer = rounds.wait_for(|round| round.is_some_and(|round| round.is_last && round.began_at >= asked_at));
        let Ok(Some(round)) = answer.await.map(|round| *round) else { break };
        needs_retry = round.needs_retry;
        if round.is_idle {
            break;
        }
    }
    !needs_retry
}

/// Follows the jobs of a terminating leader whose scheduler has stopped, until dkron closes its store. That can happen at
/// any moment, so the rounds are as frequent as their cost allows.
pub async fn follow_leaving_leader(context: &Context, synchronizer: &mut Synchronizer) {
    let mut environment = PodEnvironment::new(context);
    environment.is_leaving = true;
    if !synchronizer.has_synced || !context.is_terminating() {
        return;
    }
    let Ok(Some(cluster)) = environment.identify().await else { return };
    loop {
        let (began_at, listed_at) = (Instant::now(), Timestamp::now());
        let jobs = match restore::read_jobs(&environment, list::MAX_JSON_BYTES).await {
            Ok(jobs) => jobs,
            Err(error) if error.code == BACKUP_TOO_LARGE => {
                environment.mark_outdated().await;
                return;
            }
            // A busy dkron can fail a request too.
            Err(_) if context.still_leads().await => {
                sleep(context.config.timing.leader_poll_interval).await;
                continue;
            }
            Err(_) => return,
        };
        let read_time = began_at.elapsed();
        if let Err(error) = synchronizer.sync(&environment, &cluster, jobs, listed_at, false).await {
            tracing::warn!("{error}");
        }
        sleep((context.config.timing.leader_poll_interval / 2).max(read_time * 4)).await;
    }
}
