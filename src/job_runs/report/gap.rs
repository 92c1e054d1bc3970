//! Scheduling gaps, and the heartbeat from which a new leader learns where its gap began.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::common::names::annotation;

/// A run that was due this shortly before the scheduler was last seen may not have been dispatched.
pub const DISPATCH_DELAY: SignedDuration = SignedDuration::from_secs(2);

/// A gap up to this length is an ordinary transfer of leadership.
const TRANSFER_LENGTH: SignedDuration = SignedDuration::from_secs(10);

/// The value of a cluster's annotation on the Lease `dkron-ha-scheduler`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    #[serde(default)]
    pub running_since: Timestamp,
    pub running_at: Timestamp,
    /// If this is the last heartbeat, the scheduler had stopped by this time.
    pub stopped_by: Timestamp,
    /// The cluster's ID, which changes when it is bootstrapped again.
    pub cluster_id: Option<String>,
    /// The stored report is complete up to this time. The report is only written when it changes, so its own mark can
    /// be older. Sidecars that only report gaps do not write this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_until: Option<Timestamp>,
}

impl Heartbeat {
    /// The name of a cluster's annotation.
    pub fn key(cluster: &str) -> String {
        format!("{}{cluster}", annotation::HEARTBEAT_PREFIX)
    }

    /// Returns `None` for a damaged annotation.
    pub fn parse(json: &str) -> Option<Self> {
        serde_json::from_str::<Self>(json).ok().filter(|heartbeat| heartbeat.running_at > Timestamp::UNIX_EPOCH)
    }

    /// Whether the cluster has been bootstrapped again since this heartbeat, and now has the ID `id`.
    pub fn is_from_other_cluster(&self, id: Option<&str>) -> bool {
        self.cluster_id.as_deref().zip(id).is_some_and(|(old, new)| old != new)
    }
}

/// How the scheduler of the current leader began.
#[derive(Clone, Copy, Debug)]
pub struct SchedulerStart {
    /// When this server was first seen to be the leader. No other server can have dispatched a run that was due later.
    pub elected_by: Timestamp,
    /// The last time at which the scheduler was seen not to be running yet, if it was.
    pub idle_at: Option<Timestamp>,
    /// By this time the scheduler was running, and had all jobs.
    pub started_by: Timestamp,
    /// Whether the cluster has been bootstrapped again, so that dkron has no earlier executions.
    pub is_history_lost: bool,
}

/// An interval that contains a time without a running scheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gap {
    /// When the previous scheduler was last known to be running.
    pub start: Timestamp,
    /// When the next scheduler was first known to be running.
    pub end: Timestamp,
    /// Until this time, the previous scheduler may still have been running.
    pub stopped_by: Timestamp,
    /// See [`SchedulerStart::idle_at`].
    pub idle_at: Option<Timestamp>,
    /// See [`SchedulerStart::is_history_lost`].
    pub is_history_lost: bool,
    /// The number of this gap's misses that did not fit into the report.
    pub omitted: usize,
}

impl Gap {
    /// The gap between the scheduler that wrote `heartbeat` and the current one. An earlier leader may have recorded the
    /// gap `previous`, and failed before its first heartbeat.
    pub(super) fn before(current: SchedulerStart, heartbeat: &Heartbeat, previous: Option<&Self>) -> Self {
        let SchedulerStart { elected_by, idle_at, started_by, is_history_lost } = current;
        let start = previous.iter().map(|gap| gap.end).fold(heartbeat.running_at - DISPATCH_DELAY, Timestamp::max);
        let stopped_by = if start > heartbeat.running_at { elected_by } else { heartbeat.stopped_by.min(elected_by) };
        Self { start, end: started_by, stopped_by, idle_at, is_history_lost, omitted: 0 }
    }

    pub fn contains(&self, time: Timestamp) -> bool {
        self.start < time && time <= self.end
    }

    /// Whether it is known that no scheduler was running at `time`.
    pub fn was_idle_at(&self, time: Timestamp) -> bool {
        self.stopped_by.max(self.start) < time && Some(time) <= self.idle_at
    }

    pub fn is_transfer(&self) -> bool {
        self.end.duration_since(self.start) <= TRANSFER_LENGTH
    }
}
