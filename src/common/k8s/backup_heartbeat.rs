//! The records from which a restore learns whether the job backup was kept up until the servers stopped. Does no I/O.
//!
//! A sidecar regularly writes a [heartbeat](BackupHeartbeat), which says when the backup last had all changes of the
//! jobs. An old heartbeat has two possible causes: the servers stopped too, as in a power loss, or they ran on while
//! the backup failed. Only the time at which the servers stopped tells those apart. Kubernetes forgets that time with
//! the pods, so the controller [records it](ServersStopped). Both records are annotations of the Lease
//! `dkron-ha-scheduler`.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::metadata::MetadataExt as _;
use super::pod::PodExt as _;
use crate::common::names::annotation;

/// By default, Kubernetes marks the pods of a silent node as not ready within this time.
pub const NODE_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// The reasons that the kubelet gives for a container whose end it has not seen, as after a reboot.
const UNSEEN_EXITS: [&str; 2] = ["Unknown", "ContainerStatusUnknown"];

/// A sidecar's statement that the backup was being kept up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupHeartbeat {
    /// When the backup last had all changes of the jobs.
    pub checked_at: Timestamp,
    /// A working sidecar writes the next heartbeat before this time.
    pub expires_at: Timestamp,
    /// Whether the sidecar has followed the only copy of the jobs until dkron closed it, however late that was.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

/// The scheduler has a heartbeat of its own, in another annotation of the Lease. This is the field in which it carries
/// that of the backup, so that an idle cluster writes only one.
#[derive(Deserialize)]
struct Carried {
    backup: BackupHeartbeat,
}

impl BackupHeartbeat {
    /// The annotation for a heartbeat that the scheduler's does not carry.
    pub fn key(cluster: &str) -> String {
        format!("{}{cluster}", annotation::BACKUP_HEARTBEAT_PREFIX)
    }

    /// Reads a cluster's latest heartbeat from the metadata of the Lease.
    pub fn from_lease(lease: &ObjectMeta, cluster: &str) -> Option<Self> {
        let separate = parse::<Self>(lease, &Self::key(cluster));
        let carried = parse::<Carried>(lease, &format!("{}{cluster}", annotation::HEARTBEAT_PREFIX));
        let heartbeats = separate.into_iter().chain(carried.map(|carried| carried.backup));
        heartbeats.max_by_key(|heartbeat| (heartbeat.checked_at, heartbeat.is_final))
    }
}

/// The controller's record of when a cluster lost its last running server, for the first time since the latest
/// heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServersStopped {
    /// Nothing shows that one of those servers ran after this time.
    pub at: Timestamp,
    pub noticed_at: Timestamp,
    /// How long later servers have run, and stopped again, without a heartbeat.
    #[serde(default)]
    pub ran_again_for: SignedDuration,
    /// When servers began to run again, if their end is not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_at: Option<Timestamp>,
}

impl ServersStopped {
    pub fn key(cluster: &str) -> String {
        format!("{}{cluster}", annotation::SERVERS_STOPPED_PREFIX)
    }

    pub fn from_lease(lease: &ObjectMeta, cluster: &str) -> Option<Self> {
        parse(lease, &Self::key(cluster))
    }
}

fn parse<V: DeserializeOwned>(lease: &ObjectMeta, key: &str) -> Option<V> {
    serde_json::from_str(lease.annotation(key)?).ok()
}

/// What a server pod's status says about the dkron containers that have run under its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerLife {
    pub running_since: Option<Timestamp>,
    /// The last sign of life of a container that is no longer running. `None` if nothing limits that time.
    pub earlier_life_until: Option<Timestamp>,
}

impl ServerLife {
    /// Reads the status of `pod`. On a silent node, dkron counts as stopped, whatever its container's status says.
    pub fn of(pod: &Pod) -> Self {
        if pod.has_lost_its_node() {
            // A pod that was not ready before does not show when its node fell silent.
            let was_ready = pod.condition("ContainersReady").is_some_and(|ready| ready.status == "True");
            let noticed_at = pod.readiness_changed_at().filter(|_| was_ready);
            return Self { running_since: None, earlier_life_until: noticed_at.map(|time| time - NODE_TIMEOUT) };
        }
        let earlier_life_until = match pod.dkron_exits().next() {
            // The end was not seen, so the container is only known to have been alive at its start.
            Some(exit) if exit.reason.as_deref().is_some_and(|reason| UNSEEN_EXITS.contains(&reason)) => {
                exit.started_at.as_ref().or(pod.metadata.creation_timestamp.as_ref())
            }
            Some(exit) => exit.finished_at.as_ref(),
            // The name was not free until the previous pod was gone.
            None => pod.metadata.creation_timestamp.as_ref(),
        };
        let running = pod.dkron_status().and_then(|status| status.state.as_ref()?.running.as_ref());
        Self {
            running_since: running.and_then(|running| Some(running.started_at.as_ref()?.0)),
            earlier_life_until: earlier_life_until.map(|time| time.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::common::names::env;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// The last sign of an earlier container in a pod that was created at second 10.
    fn earlier_life(last_state: &Value, conditions: &Value) -> Option<i64> {
        let status = json!({
            "name": "dkron", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"running": {"startedAt": at(900)}}, "lastState": last_state,
        });
        let pod = json!({
            "metadata": {"creationTimestamp": at(10)},
            "spec": {"containers": [{"name": "dkron", "env": [{"name": env::ROLE, "value": "server"}]}]},
            "status": {"containerStatuses": [status], "conditions": conditions},
        });
        ServerLife::of(&from_value(pod).unwrap()).earlier_life_until.map(Timestamp::as_second)
    }

    #[test]
    fn only_an_exit_that_the_kubelet_has_seen_is_a_sign_of_life() {
        let exit = |reason| {
            let exit = json!({"exitCode": 137, "reason": reason, "startedAt": at(20), "finishedAt": at(800)});
            earlier_life(&json!({"terminated": exit}), &json!([]))
        };
        assert_eq!([exit("OOMKilled"), exit("Unknown")], [Some(800), Some(20)]);
        assert_eq!(earlier_life(&json!({}), &json!([])), Some(10));
    }

    #[test]
    fn a_silent_node_was_alive_until_shortly_before_its_pods_became_unready() {
        let on_lost_node = |containers_ready| {
            let conditions = json!([
                {"type": "Ready", "status": "False", "lastTransitionTime": at(1000)},
                {"type": "ContainersReady", "status": containers_ready},
                {"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"},
            ]);
            earlier_life(&json!({}), &conditions)
        };
        assert_eq!([on_lost_node("True"), on_lost_node("False")], [Some(940), None]);
    }

    #[test]
    fn the_later_of_the_two_heartbeats_counts() {
        let latest = |separate, carried| {
            let heartbeat = |second| json!({"checkedAt": at(second), "expiresAt": at(second + 30)});
            let annotations = json!({
                "backup.dkron-ha.io/cron": heartbeat(separate).to_string(),
                "scheduler.dkron-ha.io/cron": json!({"backup": heartbeat(carried)}).to_string(),
            });
            let lease = from_value(json!({"annotations": annotations})).unwrap();
            BackupHeartbeat::from_lease(&lease, "cron").unwrap().checked_at
        };
        assert_eq!([latest(1, 2), latest(2, 1)], [at(2); 2]);
    }
}
