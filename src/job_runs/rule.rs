//! The rule that decides whether a run was missed. The audit applies it before it reports a miss, and the catch-up again
//! before it starts the job.
//!
//! A missing execution is not enough. dkron erases executions, a restore forgets them, and dkron does not run a job at
//! every time that its schedule names. A run that is repeated does more harm than one that is reported as unknown.

use super::report::{Cause, Doubt};

/// What is known about a due time that has no execution.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the run")]
pub struct Evidence {
    /// Without a fault, dkron would have started the run.
    pub was_due: bool,
    /// dkron may not have given up on the run yet, or the sidecar has yet to read its executions.
    pub is_pending: bool,
    /// What was seen to prevent the run.
    pub cause: Cause,
    /// Something other than its execution shows that the job has run.
    pub has_run: bool,
    /// Why this evidence may be incomplete.
    pub doubt: Option<Doubt>,
    /// The job still has the schedule by which the run was due.
    pub is_same_job: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    NotMissed,
    Undecided,
    /// The job was rescheduled after the run was due.
    Obsolete,
    Unknown(Doubt),
    /// Only this verdict counts as a miss, and allows a catch-up.
    Missed,
}

pub fn judge(evidence: Evidence) -> Verdict {
    match evidence {
        Evidence { is_pending: true, .. } => Verdict::Undecided,
        Evidence { was_due: false, .. } | Evidence { has_run: true, .. } => Verdict::NotMissed,
        Evidence { is_same_job: false, .. } => Verdict::Obsolete,
        Evidence { doubt: Some(doubt), .. } => Verdict::Unknown(doubt),
        Evidence { cause: Cause::Unknown, .. } => Verdict::Unknown(Doubt::NoCause),
        Evidence { .. } => Verdict::Missed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_missed_only_if_every_condition_holds() {
        let cause = Cause::NoNode;
        let miss = Evidence { was_due: true, is_pending: false, cause, has_run: false, doubt: None, is_same_job: true };
        let cases = [
            (miss, Verdict::Missed),
            (Evidence { was_due: false, ..miss }, Verdict::NotMissed),
            (Evidence { is_pending: true, ..miss }, Verdict::Undecided),
            (Evidence { cause: Cause::Unknown, ..miss }, Verdict::Unknown(Doubt::NoCause)),
            (Evidence { has_run: true, doubt: Some(Doubt::HistoryErased), ..miss }, Verdict::NotMissed),
            (Evidence { doubt: Some(Doubt::Restored), ..miss }, Verdict::Unknown(Doubt::Restored)),
            (Evidence { is_same_job: false, ..miss }, Verdict::Obsolete),
        ];
        for (evidence, verdict) in cases {
            assert_eq!(judge(evidence), verdict, "{evidence:?}");
        }
    }
}
