//! Remembers the latest [heartbeat of the backup](crate::common::k8s::backup_heartbeat), which says when the backup
//! last had all changes of the jobs.
//!
//! Two tasks share it. The backup sets it after each check, and the audit copies it into the scheduler's heartbeat,
//! which it writes to the Lease anyway. The backup only writes it itself if no such write is recent.

use std::sync::Mutex;

use k8s_openapi::jiff::Timestamp;

use crate::common::k8s::backup_heartbeat::BackupHeartbeat;
use crate::common::mutex::lock;

#[derive(Default)]
pub(super) struct BackupHeartbeats(Mutex<State>);

#[derive(Clone, Copy, Default)]
struct State {
    latest: Option<BackupHeartbeat>,
    /// When one was last written, unless a write has failed since.
    written_at: Option<Timestamp>,
}

impl BackupHeartbeats {
    pub fn latest(&self) -> Option<BackupHeartbeat> {
        lock(&self.0).latest
    }

    /// Sets the latest heartbeat. Returns when one was last written to the Lease.
    pub fn replace(&self, heartbeat: BackupHeartbeat) -> Option<Timestamp> {
        let mut state = lock(&self.0);
        state.latest = Some(heartbeat);
        state.written_at
    }

    /// Takes note of a write to the Lease. `None` means that it has failed, or had no heartbeat of the backup.
    pub fn record_write(&self, written_at: Option<Timestamp>) {
        lock(&self.0).written_at = written_at;
    }

    pub fn clear(&self) {
        *lock(&self.0) = State::default();
    }
}
