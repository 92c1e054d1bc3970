//! Scheduling gaps, and the heartbeat from which a new leader learns where its gap began.
//!
//! The leader's sidecar writes a [`Heartbeat`] to a Lease while its scheduler runs. The next leader reads the last one,
//! and records a [`Gap`] from there to the start of its own scheduler. The times of a gap are normally in this order:
//!
//! ```text
//! start ........... stopped_by ........... idle_at ........... end
//!    the old scheduler  |    no scheduler     |  the new scheduler
//!    may still run      |    is running       |  may already run
//! ```

use std::ops::Range;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::JobStamp;
use crate::common::k8s::backup_heartbeat::BackupHeartbeat;
use crate::common::names::annotation;

/// A run that was due this shortly before the scheduler was last seen may not have been dispatched.
pub const DISPATCH_DELAY: SignedDuration = SignedDuration::from_secs(2);

/// A gap up to this length is an ordinary transfer of leadership.
pub(super) const TRANSFER_LENGTH: SignedDuration = SignedDuration::from_secs(10);

/// The value of a cluster's annotation on the Lease `dkron-ha-scheduler`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    #[serde(default)]
    pub running_since: Timestamp,
    pub running_at: Timestamp,
    /// If this is the last heartbeat, the scheduler had stopped by this time.
    pub stopped_by: Timestamp,
    /// Whether the scheduler was seen to stop. If not, it may have outlived its sidecar's access to the API server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stopped: bool,
    /// The cluster's ID, which changes when it is bootstrapped again.
    pub cluster_id: Option<String>,
    #[serde(flatten)]
    pub progress: Progress,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupHeartbeat>,
    /// Whether the Lease was created after the scheduler had stopped, as when a tool restores it. Other schedulers may
    /// then have run after this heartbeat.
    #[serde(skip)]
    pub is_from_backup: bool,
}

/// The audit's part of a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The stored report is complete up to this time. The report is only written when it changes, so its own mark can
    /// be older. Sidecars that only report gaps do not write this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_until: Option<Timestamp>,
    /// The job with the newest result. If the next leader lacks that result, its disk is older than this heartbeat.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_result: Option<JobStamp>,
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

    /// Reads a cluster's heartbeat from the metadata of the Lease.
    pub fn from_lease(lease: &ObjectMeta, cluster: &str) -> Option<Self> {
        let heartbeat = Self::parse(lease.annotations.as_ref()?.get(&Self::key(cluster))?)?;
        let is_from_backup = lease.creation_timestamp.as_ref().is_some_and(|created| created.0 > heartbeat.stopped_by);
        Some(Self { is_from_backup, ..heartbeat })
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
    /// See [`Heartbeat::has_stopped`].
    pub was_stop_seen: bool,
    /// See [`SchedulerStart::elected_by`]. Earlier releases store none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elected_by: Option<Timestamp>,
    /// See [`SchedulerStart::idle_at`].
    pub idle_at: Option<Timestamp>,
    /// Whether the next scheduler lacks executions that the previous one had, because the disks were lost or restored.
    pub is_history_lost: bool,
    /// The number of this gap's misses that did not fit into the report.
    pub omitted: usize,
}

impl Gap {
    /// The gap between the scheduler that wrote `heartbeat` and the current one. An earlier leader may have recorded
    /// the gap `previous`, and failed before its first heartbeat.
    pub(super) fn before(current: SchedulerStart, heartbeat: &Heartbeat, previous: Option<&Self>) -> Self {
        let SchedulerStart { elected_by, idle_at, started_by, is_history_lost } = current;
        let start = previous.iter().map(|gap| gap.end).fold(heartbeat.running_at - DISPATCH_DELAY, Timestamp::max);
        // The heartbeat only tells when scheduling stopped if no later scheduler can have run.
        let is_last_sign = start <= heartbeat.running_at && !heartbeat.is_from_backup;
        let stopped_by = if is_last_sign { heartbeat.stopped_by.min(elected_by) } else { elected_by };
        let is_history_lost = is_history_lost || heartbeat.is_from_backup;
        let was_stop_seen = is_last_sign && heartbeat.has_stopped;
        Self {
            start,
            end: started_by,
            stopped_by,
            was_stop_seen,
            elected_by: Some(elected_by),
            idle_at,
            is_history_lost,
            omitted: 0,
        }
    }

    pub fn contains(&self, time: Timestamp) -> bool {
        self.start < time && time <= self.end
    }

    /// Whether no scheduler was running at `time`. Unless the stop was seen, the previous one may have gone on without
    /// heartbeats.
    pub fn was_idle_at(&self, time: Timestamp) -> bool {
        let is_before_next = Some(time) <= self.idle_at || (self.was_stop_seen && time + DISPATCH_DELAY <= self.end);
        self.stopped_by.max(self.start) < time && is_before_next
    }

    /// The part of the gap in which neither the previous scheduler nor the next one can have dispatched a run.
    pub fn unwatched(&self) -> Range<Timestamp> {
        let elected_by = self.elected_by.unwrap_or(self.stopped_by);
        self.stopped_by..self.idle_at.map_or(elected_by, |idle_at| idle_at.min(elected_by))
    }

    pub fn is_transfer(&self) -> bool {
        self.end.duration_since(self.start) <= TRANSFER_LENGTH
    }
}
