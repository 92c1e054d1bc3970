//! The reasons for which it is unknown whether a run was missed.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Doubt {
    NoCause,
    DisksLost,
    Held,
    Restored,
    HistoryErased,
    ErasedSince,
    HistoryNotRead,
    ReadFailed,
    PartlyStarted,
    ResultLost,
    LogMissing,
    MayHaveOverlapped,
    LateResult,
    JobWasNew,
    JobNotSeen,
    NotAttempted,
    /// Only earlier releases have this doubt.
    TagsChanged,
    DkronDisagrees,
    ParentStuck,
    MayBeStale,
    LeftUndecided,
    EarlierRelease,
    /// A doubt that this release does not know, or one of which only the text is known.
    #[default]
    #[serde(other)]
    Other,
}

impl Doubt {
    /// Whether the doubt only arises if the job's owner has changed it at about the due time. Those fire no alert.
    pub fn follows_an_edit(self) -> bool {
        matches!(self, Self::JobWasNew | Self::NotAttempted | Self::TagsChanged)
    }

    /// Up to 0.6, a report has only the text of a doubt. This recognises those on which a decision depends.
    pub(super) fn from_text(text: &str) -> Self {
        match text {
            "the job was created, enabled or rescheduled at about that time" => Self::JobWasNew,
            "dkron made no attempt, as happens if the job is disabled or replaced at that moment" => Self::NotAttempted,
            "the job's tags were changed at about that time" => Self::TagsChanged,
            "a node received the run or its parent's run, but dkron has no result for it" => Self::ResultLost,
            _ => Self::Other,
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::NoCause => "it has no execution, but nothing was seen that would have kept it from starting",
            Self::Held => "the job was restored from a backup that may be out of date, and the executions were lost",
            Self::DisksLost => {
                "it was due just before the servers stopped, and the latest executions were lost with the disks or by \
                 restoring them"
            }
            Self::Restored => {
                "the cluster's records come from a backup or from before an opt-out, and do not show what has run since"
            }
            Self::HistoryErased => "the job's executions were erased, which may have included this run",
            Self::ErasedSince => {
                "the run was lost, but the job's history has been erased since, so it may have been made up"
            }
            Self::HistoryNotRead => "too many jobs were due to read the executions of each",
            Self::ReadFailed => "dkron failed to list the job's executions, or the runs in progress",
            Self::PartlyStarted => "it started on only some of its nodes, and a new start would repeat it on those",
            Self::JobWasNew => "the job was created, enabled or rescheduled at about that time",
            Self::ResultLost => "a node received the run or its parent's run, but dkron has no result for it",
            Self::LogMissing => {
                "it may have started just before a fault, and the log of a node that could run it is missing"
            }
            Self::MayHaveOverlapped => {
                "the job forbids overlapping runs, and its previous run may still have been going"
            }
            Self::LateResult => {
                "its parent or its previous attempt ended before a change of leader, and no run has followed"
            }
            Self::JobNotSeen => "it was due without a scheduler, and nothing shows that the job existed then",
            Self::NotAttempted => "dkron made no attempt, as happens if the job is disabled or replaced at that moment",
            Self::TagsChanged => "the job's tags were changed at about that time",
            Self::DkronDisagrees => "dkron did not expect to run the job at that time",
            Self::ParentStuck => "dkron is stuck with an earlier child or a notification, and may still start the job",
            Self::MayBeStale => {
                "its attempt failed after over four hours, which may only mean that its result was lost"
            }
            Self::LeftUndecided => "it seemed missed, but the job was changed or deleted before that was certain",
            Self::EarlierRelease => "an earlier release of dkron-ha found the miss, and it cannot be verified",
            Self::Other => "a later release of dkron-ha had a doubt about the run",
        }
    }
}
