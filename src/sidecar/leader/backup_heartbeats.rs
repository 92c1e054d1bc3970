//! Writes the [heartbeats of the backup](crate::common::k8s::backup_heartbeat) to the scheduler's Lease.
//!
//! A heartbeat says that the backup had all changes of the jobs at a certain time, and when that statement expires. A
//! later restore enables the jobs only if the servers stopped before then. There are three occasions for one:
//!
//! - [`renew`] follows each check of the backup. The scheduler's heartbeat usually carries the result, so this only
//!   costs a write of its own in the first and last seconds of a term.
//! - [`write_final`] follows a stop that has left the backup as the only copy of the jobs.
//! - [`renew_without_leader`] covers the time in which the cluster has no leader.

use std::net::IpAddr;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use hyper::Method;
use k8s_openapi::jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::sleep;

use super::context::Context;
use crate::common::k8s::backup_heartbeat::{BackupHeartbeat, ServersStopped};
use crate::common::k8s::request::within;
use crate::common::names::path;
use crate::common::protocol::state::WrapperState;
use crate::job_backup::restore_proof::Ending;
use crate::sidecar::events;
use crate::sidecar::wrapper_client;

/// Takes note that the backup has all changes of `job_count` jobs up to `checked_at`. Writes that, unless the scheduler's
/// heartbeat will.
pub(super) async fn renew(
    context: &Context,
    cluster: &str,
    checked_at: Timestamp,
    job_count: usize,
) -> kube::Result<()> {
    let heartbeat = new_heartbeat(context, checked_at, job_count);
    let written_at = context.backup_heartbeats.replace(heartbeat);
    if written_at.is_some_and(|time| checked_at < time + context.config.timing.longest_heartbeat_interval(job_count)) {
        return Ok(());
    }
    write(context, cluster, heartbeat).await
}

/// Writes the final heartbeat if a stop that loses the jobs has ended this term. The backup must be current.
pub(super) async fn write_final(context: &Context) {
    let cluster = context.snapshots.borrow().as_ref().and_then(|pod| pod.cluster.clone());
    let Some((cluster, latest)) = cluster.zip(context.backup_heartbeats.latest()) else { return };
    let has_followed_to_the_end = Timestamp::now() <= latest.checked_at + context.config.timing.last_backup_timeout;
    if !context.stop_loses_jobs.load(Ordering::Relaxed) || !has_followed_to_the_end || context.is_leader().await {
        return;
    }
    let is_final = context.snapshots.borrow().as_ref().is_some_and(|pod| !pod.has_successor);
    if let Err(error) = write(context, &cluster, BackupHeartbeat { is_final, ..latest }).await {
        tracing::warn!(%error, "failed to record that the backup is complete");
    }
}

/// Renews the heartbeat while the cluster has no leader, because no job can change then. Otherwise a server that waits
/// for lost disks would make the backup look abandoned. Runs forever.
pub(super) async fn renew_without_leader(context: &Context, is_leader: &watch::Receiver<bool>) {
    loop {
        sleep(context.config.timing.backup_poll_interval).await;
        let is_enabled = context.snapshots.borrow().as_ref().is_some_and(|pod| pod.backup_enabled);
        if !is_enabled || *is_leader.borrow() {
            continue;
        }
        let state = events::fetch_wrapper_state(&context.config).await;
        if let Some(state) = state.filter(|state| state.leader.is_none())
            && let Err(error) = extend(context, &state.cluster).await
        {
            tracing::debug!(%error, "failed to renew the heartbeat of the backup");
        }
    }
}

/// Renews the stored heartbeat if that is due, it has not lapsed while servers ran, and no server knows a leader.
async fn extend(context: &Context, cluster: &str) -> kube::Result<()> {
    let (lease, now) = (context.read_lease().await?, Timestamp::now());
    let Some(last) = BackupHeartbeat::from_lease(&lease, cluster) else { return Ok(()) };
    let servers = context.snapshots.borrow().as_ref().map(|pod| pod.server_lives.clone()).unwrap_or_default();
    let ending = Ending { recorded: ServersStopped::from_lease(&lease, cluster), servers: &servers, stopped_by: now };
    let interval = context.config.timing.heartbeat_interval;
    let is_due = last.checked_at + interval <= now;
    // A final heartbeat stays while the servers that it is about are stopping, and during an ordinary start of the next.
    let first_start = servers.iter().filter_map(|server| server.running_since).min();
    let is_start_slow = first_start.is_some_and(|start| start > last.checked_at && start + interval <= now);
    let may_replace = !last.is_final || is_start_slow;
    if is_due && may_replace && !ending.has_outlived(last) && lacks_leader(context).await {
        write(context, cluster, new_heartbeat(context, now, 0)).await?;
    }
    Ok(())
}

/// Whether no server knows a leader, and those that do not answer are too few to elect one. This server also knows no
/// leader if only its own dkron is down or cut off, so the others are asked.
async fn lacks_leader(context: &Context) -> bool {
    let Some(pod) = context.snapshots.borrow().clone() else { return false };
    let ask = async |ip: &IpAddr| {
        let response = wrapper_client::request(&context.config, *ip, Method::GET, path::STATE).await.ok()?;
        let state = response.json::<WrapperState>()?;
        let is_same_cluster =
            *state.namespace == *context.config.namespace && pod.cluster.as_deref() == Some(&state.cluster);
        is_same_cluster.then_some(state)
    };
    let states: Vec<_> = join_all(pod.server_ips.iter().map(ask)).await.into_iter().flatten().collect();
    let running = pod.server_lives.iter().filter(|server| server.running_since.is_some()).count();
    // A server without a StatefulSet has no addresses, but has asked its own wrapper.
    let silent = running.saturating_sub(states.len().max(1));
    states.iter().all(|state| state.leader.is_none()) && silent <= pod.server_lives.len() / 2
}

fn new_heartbeat(context: &Context, checked_at: Timestamp, job_count: usize) -> BackupHeartbeat {
    let expires_at = checked_at + context.config.timing.backup_heartbeat_lifetime(job_count);
    BackupHeartbeat { checked_at, expires_at, is_final: false }
}

async fn write(context: &Context, cluster: &str, heartbeat: BackupHeartbeat) -> kube::Result<()> {
    let json = serde_json::to_string(&heartbeat).map_err(kube::Error::SerdeError)?;
    let (manager, key) = (format!("dkron-ha-backup-heartbeat-{cluster}"), BackupHeartbeat::key(cluster));
    let result = within(context.config.timing.api_timeout, context.annotate_lease(&manager, key, json)).await;
    context.backup_heartbeats.record_write(result.is_ok().then_some(heartbeat.checked_at));
    result
}
