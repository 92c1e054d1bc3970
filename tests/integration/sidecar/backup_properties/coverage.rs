//! Counts the situations that the cases reach, so that the test cannot pass by avoiding them.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Situation {
    RestoreBesideClientJobs,
    /// A client created a job after a restore had listed the jobs, but before it got to that job.
    ClientWriteDuringRestore,
    FirstPassInterrupted,
    SecondPassResumed,
    LastSecretWriteFailed,
    ManualRestoreResumed,
    JobsVanished,
    OldClusterNotRestored,
    DisksLostAfterDeletion,
    FormerLeaderRefused,
    SecretConflict,
    WriteAppliedButFailed,
    RestoredOneOffJobRan,
    RestoredParentRan,
    DisabledJobRestored,
    JobsHeld,
    BackupOutlived,
}

const ALL: [Situation; 17] = [
    Situation::RestoreBesideClientJobs,
    Situation::ClientWriteDuringRestore,
    Situation::FirstPassInterrupted,
    Situation::SecondPassResumed,
    Situation::LastSecretWriteFailed,
    Situation::ManualRestoreResumed,
    Situation::JobsVanished,
    Situation::OldClusterNotRestored,
    Situation::DisksLostAfterDeletion,
    Situation::FormerLeaderRefused,
    Situation::SecretConflict,
    Situation::WriteAppliedButFailed,
    Situation::RestoredOneOffJobRan,
    Situation::RestoredParentRan,
    Situation::DisabledJobRestored,
    Situation::JobsHeld,
    Situation::BackupOutlived,
];

#[derive(Debug, Default)]
pub struct Coverage {
    counts: BTreeMap<Situation, usize>,
}

impl Coverage {
    pub fn count_if(&mut self, is_reached: bool, situation: Situation) {
        if is_reached {
            *self.counts.entry(situation).or_default() += 1;
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (situation, count) in &other.counts {
            *self.counts.entry(*situation).or_default() += count;
        }
    }

    pub fn missing(&self) -> Vec<Situation> {
        ALL.into_iter().filter(|situation| !self.counts.contains_key(situation)).collect()
    }
}
