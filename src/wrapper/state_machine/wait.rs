//! The timers of a server that is waiting to start dkron. The rules that use them are in `start`.

use crate::common::moment::{ConditionTimer, Moment};

/// The progress of one wait to start dkron. A wait begins when the wrapper starts or when dkron exits.
#[derive(Debug, Default)]
pub struct StartupWait {
    /// When the wait began. For the wrapper's first wait, this is `None` until the state machine's first input.
    pub since: Option<Moment>,
    /// After a crash, dkron is not started before this moment.
    pub backoff_until: Option<Moment>,
    /// Since when all disks have been empty, and this server has been the one that should bootstrap.
    pub can_bootstrap: ConditionTimer,
    /// Since when this server has been waiting for a peer to start dkron first.
    pub peer_starts_first: ConditionTimer,
    /// Since when the servers with Raft state have needed the vote of this server, whose disk is empty, for a quorum.
    pub vote_needed: ConditionTimer,
    /// Since when some peer's Raft configuration has lacked this server.
    pub missing_from_peer_raft: ConditionTimer,
    /// When the leader was asked to remove this server's old Raft entry.
    pub removal_requested: Option<Moment>,
    /// Whether the removal of the old Raft entry succeeded. `None` until the response arrives.
    pub removal_succeeded: Option<bool>,
}
