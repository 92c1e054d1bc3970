//! Saves the jobs when the wrapper is about to stop the leader's dkron. Without volumes, their only other copy ends with
//! that process. The wrapper connects to a Unix socket, and waits until the sidecar closes the connection.
//!
//! dkron then stops its scheduler, but accepts changes until its runs have ended, so the backup goes on following it.

use std::future::pending;
use std::time::Instant;

use tokio::time::{sleep, timeout};

use super::backup_environment::PodEnvironment;
use super::context::Context;
use crate::common::diagnostics::BACKUP_TOO_LARGE;
use crate::common::names::path;
use crate::job_backup::sync::Synchronizer;
use crate::job_backup::{list, restore};
use crate::sidecar::api_proxy;

/// A client can change a job while a round writes the Secret, so rounds are repeated until one finds nothing to save.
const MAX_ROUNDS: usize = 4;

/// Runs forever.
pub async fn serve(context: &Context) {
    let socket = context.config.desired_file.with_file_name(path::LAST_BACKUP_SOCKET_NAME);
    let listener = match api_proxy::bind(&socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(path = %socket.display(), %error, "failed to bind a socket, so a stop cannot save the jobs");
            return pending().await;
        }
    };
    loop {
        if let Ok(_connection) = listener.accept().await {
            save(context).await;
        }
        // Jobs can reach the socket too.
        sleep(context.config.timing.retry_delay).await;
    }
}

async fn save(context: &Context) {
    if !context.snapshots.borrow().as_ref().is_some_and(|pod| pod.backup_enabled) {
        return;
    }
    let mut rounds = context.backup_round.subscribe();
    let run_rounds = async {
        for _ in 0..MAX_ROUNDS {
            let asked_at = Instant::now();
            context.last_backup.notify_one();
            let round = rounds.wait_for(|round| round.is_some_and(|round| round.is_last && round.began_at >= asked_at));
            if round.await.is_ok_and(|round| round.is_some_and(|round| round.is_idle)) {
                break;
            }
        }
    };
    let has_timed_out = timeout(context.config.timing.last_backup_timeout, run_rounds).await.is_err();
    // A leader that has not finished a round yet is still starting its scheduler, or restoring the backup.
    if has_timed_out && context.backup_round.borrow().is_some() {
        PodEnvironment::new(context).mark_outdated().await;
    }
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
        let began_at = Instant::now();
        let jobs = match restore::read_jobs(&environment, list::MAX_JSON_BYTES).await {
            Ok(jobs) => jobs,
            Err(error) if error.code == BACKUP_TOO_LARGE => {
                environment.mark_outdated().await;
                return;
            }
            Err(_) => return,
        };
        let read_time = began_at.elapsed();
        if let Err(error) = synchronizer.sync(&environment, &cluster, jobs, false).await {
            tracing::warn!("{error}");
        }
        sleep((context.config.timing.leader_poll_interval / 2).max(read_time * 4)).await;
    }
}
