//! The timers of a server that is waiting to start dkron. The rules that use them are in the module `start`.

use crate::common::moment::{ConditionTimer, Moment};

/// The progress of one wait to start dkron. A wait begins when the wrapper starts or when dkron exits.
#[derive(Debug, Default)]
pub struct StartupWait {
    /// When the wrapper began waiting to start dkron. Right after the wrapper's own start, this is `None` until the
    /// state machine receives its first input.
    pub since: Option<Moment>,
    /// After a crash, dkron is not started before this moment.
    pub backoff_until: Option<Moment>,
    /// Whether the last dkron process exited because it could not read its Raft state.
    pub is_state_corrupt: bool,
    /// Whether an earlier restart has not made this server follow the leader, so that it must also be removed from Raft.
    pub has_restart_failed: bool,
    /// Since when no server has had Raft state on its disk, and this server has been the one that should bootstrap the
    /// cluster.
    pub can_bootstrap: ConditionTimer,
    /// Since when this server has been waiting for a peer to start dkron first.
    pub peer_starts_first: ConditionTimer,
    /// Since when the servers with Raft state have needed the vote of this server, whose disk is empty, for a quorum.
    pub vote_needed: ConditionTimer,
    /// Since when some peer's Raft configuration has lacked this server.
    pub missing_from_peer_raft: ConditionTimer,
    /// Since when this server's vote could have elected a peer with obsolete Raft state.
    pub obsolete_candidate: ConditionTimer,
    /// When this server asked the leader to remove the entry that this server still has in the Raft configuration from
    /// an earlier run.
    pub removal_requested: Option<Moment>,
    /// Whether the leader removed this server's old entry from the Raft configuration. `None` until the leader
    /// responds.
    pub removal_succeeded: Option<bool>,
}
