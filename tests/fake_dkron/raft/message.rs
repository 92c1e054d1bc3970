//! The Raft messages that fake dkron servers exchange: `AppendEntries` and `RequestVote`, with their responses.

use serde::{Deserialize, Serialize};

use super::storage::Entry;

/// Replicates the entries that follow `prev_log_index`. It also serves as the leader's heartbeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AppendRequest {
    pub term: u64,
    pub leader_id: String,
    /// The address that the follower should use for the leader.
    pub leader_address: String,
    pub prev_log_index: u64,
    pub prev_log_term: u64,
    pub entries: Vec<Entry>,
    pub leader_commit: u64,
}

impl AppendRequest {
    /// The index up to which a follower's log matches the leader's once it has accepted this request.
    pub fn last_index(&self) -> u64 {
        self.prev_log_index + self.entries.len() as u64
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AppendResponse {
    pub term: u64,
    pub success: bool,
    pub last_log_index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionKind {
    /// Only asks whether the candidate would win. Voters do not change their term or record a vote.
    PreVote,
    Normal,
    /// Started by `TimeoutNow`. Voters take part even if they still have a leader.
    LeadershipTransfer,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VoteRequest {
    pub term: u64,
    pub candidate_id: String,
    pub last_log_index: u64,
    pub last_log_term: u64,
    pub kind: ElectionKind,
}

impl VoteRequest {
    pub fn is_pre_vote(&self) -> bool {
        self.kind == ElectionKind::PreVote
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VoteResponse {
    pub term: u64,
    pub granted: bool,
}
