//! Remembers the latest heartbeat of the backup during one scheduler's term.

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

    /// Returns when a heartbeat was last written.
    pub fn replace(&self, heartbeat: BackupHeartbeat) -> Option<Timestamp> {
        let mut state = lock(&self.0);
        state.latest = Some(heartbeat);
        state.written_at
    }

    pub fn record_write(&self, written_at: Option<Timestamp>) {
        lock(&self.0).written_at = written_at;
    }

    pub fn clear(&self) {
        *lock(&self.0) = State::default();
    }
}
