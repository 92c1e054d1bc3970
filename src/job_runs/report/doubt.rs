//! The reasons for which it is unknown whether a run was missed.

use serde::{Deserialize, Serialize};

use super::Outcome;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Doubt {
    NoCause,
    DisksLost,
    Restored,
    HistoryErased,
    HistoryNotRead,
    JobWasNew,
    TagsChanged,
    DkronDisagrees,
    ParentStuck,
    MayBeStale,
    EarlierRelease,
    /// A doubt that this release does not know.
    #[serde(other)]
    Other,
}

impl From<Doubt> for Outcome {
    fn from(doubt: Doubt) -> Self {
        let reason = match doubt {
            Doubt::NoCause => "it has no execution, but nothing was seen that would have kept it from starting",
            Doubt::DisksLost => {
                "it was due just before the servers stopped, and the latest executions were lost with the disks or by \
                 restoring them"
            }
            Doubt::Restored => "the cluster's records come from a backup, and do not show what has run since",
            Doubt::HistoryErased => "the job's executions were erased, which may have included this run",
            Doubt::HistoryNotRead => "too many jobs were due to read the executions of each",
            Doubt::JobWasNew => "the job was created, enabled or rescheduled at about that time",
            Doubt::TagsChanged => "the job's tags were changed at about that time",
            Doubt::DkronDisagrees => "dkron did not expect to run the job at that time",
            Doubt::ParentStuck => "dkron is stuck with an earlier child or a notification, and may still start the job",
            Doubt::MayBeStale => {
                "its attempt failed after over four hours, which may only mean that its result was lost"
            }
            Doubt::EarlierRelease => "an earlier release of dkron-ha found the miss, and it cannot be verified",
            Doubt::Other => "a later release of dkron-ha had a doubt about the run",
        };
        Self::Unknown { reason: reason.into() }
    }
}
