//! What a leader's wrapper sends to its sidecar, as one line of JSON on a Unix socket, before it makes dkron leave.
//!
//! The sidecar answers with one byte at once, and with another when dkron may leave.

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaveRequest {
    /// How long the sidecar may delay the leave, apart from one attempt at a backup. Zero unless all servers are stopping.
    pub max_wait: Duration,
    /// Whether all servers are stopping, and have no volume.
    pub loses_jobs: bool,
}
