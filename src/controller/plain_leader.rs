//! Marks the job backup of a cluster as out of date once plain dkron may lead it. Does no I/O.
//!
//! *Plain* dkron is dkron in a pod that is not injected. It has no sidecar, so it changes jobs without updating the
//! backup. It also runs them without updating the *heartbeat*, an annotation of the Lease `dkron-ha-scheduler` that
//! shows when jobs were last being scheduled. Only the controller sees that, even if the cluster was stopped when it
//! opted out.
//!
//! The mark is the annotation `outdated-backup.dkron-ha.io/<cluster>` on the same Lease. The next injected leader
//! removes it as soon as it has made a backup.

use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Map, Value};

use crate::clusters::Cluster;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::annotation;

/// Whether the cluster has a plain server and no injected leader, or has no server and would get plain ones.
///
/// The StatefulSet's status does not count here. It lags, and a wrong mark would keep the restored jobs of a server
/// disabled although it was only being replaced.
pub fn may_have_plain_leader(cluster: &Cluster<'_>) -> bool {
    if cluster.servers.is_empty() {
        return cluster.set().is_some_and(|set| !set.next_pods.are_injected());
    }
    cluster.servers.iter().any(|pod| !pod.metadata.is_injected())
        && !cluster.injected_servers().any(|pod| pod.metadata.is_leader())
}

/// Returns the changes that the annotations of the scheduler's Lease need, as in a merge patch.
pub fn annotation_changes(lease: &Lease, clusters: &[Cluster<'_>]) -> Map<String, Value> {
    let mut changes = Map::new();
    for cluster in clusters.iter().filter(|cluster| may_have_plain_leader(cluster)) {
        let heartbeat = format!("{}{}", annotation::HEARTBEAT_PREFIX, cluster.name);
        let mark = format!("{}{}", annotation::OUTDATED_BACKUP_PREFIX, cluster.name);
        // Without a heartbeat, the cluster was never injected, has been marked before, or has deleted its backup.
        if lease.metadata.annotation(&heartbeat).is_none() {
            continue;
        }
        if lease.metadata.annotation(&mark).is_none_or(str::is_empty) {
            changes.insert(mark, annotation::OUTDATED_BY_PLAIN_DKRON.into());
        }
        // A later sidecar would take the time since the heartbeat for an outage, and catch up runs that have taken
        // place.
        if cluster.injected_servers().next().is_none() {
            changes.insert(heartbeat, Value::Null);
        }
    }
    changes
}
