//! The proofs that a run did not start. The rule in [`crate::job_runs::audit`] finds them.

use serde::{Deserialize, Serialize};

/// The order follows a run's way from the scheduler to its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Proof {
    /// The job was disabled by a pause, and dkron has logged no attempt.
    Paused,
    NoScheduler,
    /// dkron has logged that it had no node, could not write to Raft, or skipped the run.
    LoggedAsUnsent,
    /// dkron commits a job's next run time to Raft before it sends a run, and that time has not moved.
    NextUnmoved,
    /// Every server that can have sent the run has a complete log without it.
    NotSent,
    /// The leader has logged that it could not connect to the node.
    NotConnected,
    /// Every node that can have received the run has a complete log without it.
    NotReceived,
    /// A proof that this release does not know.
    #[serde(other)]
    Other,
}

impl Proof {
    pub fn text(self) -> &'static str {
        match self {
            Self::Paused => "the job was paused",
            Self::NoScheduler => "no scheduler was running at that time",
            Self::LoggedAsUnsent => "dkron logged that it sent the run to no node",
            Self::NextUnmoved => "the job's next run time had not moved, and dkron moves it before it sends a run",
            Self::NotSent => "the complete logs of the servers show that none of them sent it",
            Self::NotConnected => "dkron logged that it could not connect to the node",
            Self::NotReceived => "the complete logs of the job's nodes show that none of them received it",
            Self::Other => "a later release of dkron-ha had a proof for that",
        }
    }
}
