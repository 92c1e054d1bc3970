//! Records on the scheduler's Lease when a cluster has lost its last running server. Does no I/O.
//!
//! A restore compares that time with the [backup's last heartbeat](crate::common::k8s::backup_heartbeat). The pods that
//! could show it may be gone by then.
//!
//! [`missing_record`] keeps one [`ServersStopped`] record for each cluster. Until a newer heartbeat makes it obsolete:
//!
//! 1. The first stop creates the record, with the time in `at`.
//! 2. If servers run again, `resumed_at` is set.
//! 3. If those stop too, the time for which they ran is added to `ran_again_for`, and `at` stays.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::clusters::Cluster;
use crate::common::k8s::backup_heartbeat::{BackupHeartbeat, NODE_TIMEOUT, ServerLife, ServersStopped};
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;

/// How long after a server's start the controller looks for a record that lacks that start.
const START_PERIOD: SignedDuration = SignedDuration::from_secs(60);

/// Whether the Lease has to be read for [`missing_record`].
pub fn may_need_record(cluster: &Cluster<'_>, now: Timestamp) -> bool {
    let mut starts = cluster.injected_servers().filter_map(|pod| ServerLife::of(pod).running_since);
    has_stopped(cluster) || starts.any(|start| now.duration_since(start) < START_PERIOD)
}

/// Whether the cluster is injected, or its next pods will be, and none of its injected servers runs dkron.
///
/// The StatefulSet's status does not count here. It lags, and makes a cluster whose pods have just gone look
/// uninjected.
fn has_stopped(cluster: &Cluster<'_>) -> bool {
    let is_injected = cluster.is_injected() || cluster.set().is_some_and(|set| set.next_pods.are_injected());
    is_injected && !cluster.injected_servers().any(Pod::runs_dkron)
}

/// Returns the record that `lease` lacks. `last_running` is when this controller last saw a server of the cluster run.
pub fn missing_record(
    lease: &ObjectMeta,
    cluster: &Cluster<'_>,
    last_running: Option<Timestamp>,
    now: Timestamp,
) -> Option<ServersStopped> {
    let heartbeat = BackupHeartbeat::from_lease(lease, cluster.name)?;
    // A record from before the latest heartbeat is obsolete.
    let recorded = ServersStopped::from_lease(lease, cluster.name).filter(|it| it.noticed_at >= heartbeat.checked_at);
    if !has_stopped(cluster) {
        // Servers are running, so an existing record only needs the time at which they started.
        let record = recorded.filter(|record| record.resumed_at.is_none())?;
        let started_at = cluster.injected_servers().filter_map(|pod| ServerLife::of(pod).running_since).max()?;
        return Some(ServersStopped { resumed_at: Some(started_at), ..record });
    }
    let known_running = last_running.unwrap_or(heartbeat.checked_at).max(heartbeat.checked_at);
    let is_stop_recorded =
        recorded.is_some_and(|record| record.noticed_at >= known_running && record.resumed_at.is_none());
    if is_stop_recorded {
        return None;
    }
    // After a reboot, a pod no longer shows how long it ran. But a dead node's pods seem to run only for a limited
    // time.
    let seen_alive_at = last_running.map_or(Timestamp::MIN, |time| time - NODE_TIMEOUT);
    let at = last_sign_of_life(cluster).unwrap_or(now).max(seen_alive_at);
    // The clock of the sidecar may be ahead, and the next reconcile must find this record recent enough.
    let noticed_at = now.max(known_running);
    let Some(first) = recorded else {
        return Some(ServersStopped { at, noticed_at, ran_again_for: SignedDuration::ZERO, resumed_at: None });
    };
    let latest_run = at.duration_since(first.resumed_at.unwrap_or(first.noticed_at)).max(SignedDuration::ZERO);
    Some(ServersStopped {
        noticed_at,
        ran_again_for: first.ran_again_for.saturating_add(latest_run),
        resumed_at: None,
        ..first
    })
}

/// Returns the latest time at which the pods show a server alive. Returns `None` if a server may have run until now, as
/// one whose pod is gone may have.
fn last_sign_of_life(cluster: &Cluster<'_>) -> Option<Timestamp> {
    let signs: Vec<_> =
        cluster.injected_servers().map(|pod| ServerLife::of(pod).earlier_life_until).collect::<Option<_>>()?;
    let replicas = cluster.set().map_or(0, |set| set.object.ordinals().count());
    if signs.len() < replicas { None } else { signs.into_iter().max() }
}
