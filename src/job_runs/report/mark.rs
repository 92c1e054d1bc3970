//! What the audit remembers about single jobs. These notes are stored in the [report](super::Report), so that the next
//! leader has them.
//!
//! The report has one time up to which all runs are checked, and a job only needs notes where it differs from that. A *gap*
//! is a time without a scheduler. A run is *undecided* while it is due, and neither its start nor its loss is proven.

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Cause, Doubt, Miss, Outcome, Trigger};
use crate::dkron::types::Job;

/// How far one job has been checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JobMark {
    /// Set while a later run is undecided, so that the job is checked less far than the report says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_until: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_back: Option<HeldBack>,
    /// When a new or changed job was first seen. It may not have existed at an earlier due time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_since: Option<Timestamp>,
    /// When a change of the job's tags was seen. An earlier run may have gone to other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retagged_at: Option<Timestamp>,
    /// Whether the job was in the first list after a gap. It then existed during the gap, because creating a job needs a leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub predates_gap: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// When the end of a pause was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed_by: Option<Timestamp>,
    /// The first due time of a job that was saved during a change of leader. dkron reads the jobs some seconds before it
    /// starts its scheduler, and drops the timer of a job that is saved in between.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub may_lack_timer_at: Option<Timestamp>,
    /// The time from which the periods of an `@every` job are counted. It only changes if the job starts at another time
    /// than a whole number of periods later. It is stored because dkron's executions can be erased or lost.
    ///
    /// Older reports have it under the key `periodStart`. The releases that wrote those take that key for the latest
    /// period, and would report every run since as missed, so it must not be written again.
    #[serde(rename = "periodOrigin", alias = "periodStart", skip_serializing_if = "Option::is_none")]
    pub period_start: Option<Timestamp>,
    /// When dkron's own timer for an `@every` job ends, if that is before the end of that period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timer_ends_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before_gap: Option<ResultBeforeGap>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late_result: Option<LateResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt: Option<MarkedDoubt>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub never_runs: Option<NeverRuns>,
}

/// Runs that seem to have been missed, but are not reported yet because an earlier run is undecided. If the job is changed
/// or deleted in the meantime, they are reported as they were last judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeldBack {
    pub runs: usize,
    /// How many of the runs were judged to be missed. The others are unknown.
    #[serde(default)]
    pub missed: usize,
    pub first_due: Timestamp,
    pub last_due: Timestamp,
    /// The trigger and the cause are those of the first run.
    pub trigger: Trigger,
    pub cause: Cause,
}

impl HeldBack {
    /// For a job that was changed or deleted. A run of its old definition cannot be made up, so it counts as cancelled.
    pub fn into_misses(self, job: &str, now: Timestamp) -> impl Iterator<Item = Miss> {
        let Self { runs, missed, first_due, last_due, trigger, cause } = self;
        let entry = |runs, outcome| Miss {
            runs,
            last_due,
            trigger,
            outcome,
            lost_at: Some(now),
            ..Miss::new(job, first_due, cause)
        };
        let entries =
            [entry(missed, Outcome::Cancelled), entry(runs.saturating_sub(missed), Doubt::LeftUndecided.into())];
        entries.into_iter().filter(|miss| miss.runs > 0)
    }
}

/// The last result that a job had at the end of a gap. It is kept while earlier runs are undecided, because the next run
/// overwrites it, and the executions may have been erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResultBeforeGap {
    pub ended_at: Option<Timestamp>,
    pub gap_end: Timestamp,
}

/// A parent's success or a failed attempt that only appeared once the audit had passed its time. dkron can store a result
/// long after the run's end, and the time of that end is from the node's clock, which can be slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LateResult {
    pub ended_at: Timestamp,
    /// The time that counts as the due time of the child or the retry. The result had not been stored by then.
    pub due_at: Timestamp,
    /// Whether the previous leader may have seen the result after all, and found that nothing was due.
    pub may_be_old: bool,
}

/// A doubt about all of a job's due times before `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedDoubt {
    pub reason: Doubt,
    pub until: Timestamp,
}

impl JobMark {
    /// Keeps whichever doubt lasts longer.
    pub fn add_doubt(&mut self, reason: Doubt, until: Timestamp) {
        self.doubt = self.doubt.filter(|doubt| doubt.until >= until).or(Some(MarkedDoubt { reason, until }));
    }

    pub fn doubt_at(&self, due: Timestamp) -> Option<Doubt> {
        self.doubt.filter(|doubt| due < doubt.until).map(|doubt| doubt.reason)
    }
}

/// Why dkron does not start an enabled job, although nothing has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NeverRuns {
    /// It is a one-off job whose time had passed when it was created or enabled.
    CreatedTooLate,
    /// It is an `@every` job that is saved more than once in each period.
    SavedTooOften,
    /// It is a child that its parent's `dependent_jobs` lacks.
    NotListed,
    #[serde(other)]
    Other,
}

/// A job's schedule and counters at one time, for finding out later whether it has been changed or has lost results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStamp {
    /// See [`Job::fingerprint`].
    pub fingerprint: u32,
    /// See [`Job::results`].
    pub results: u32,
}

impl JobStamp {
    pub fn of(job: &Job) -> Self {
        Self { fingerprint: job.fingerprint(), results: job.results() }
    }

    /// Whether `job`, which is `None` if it is deleted, has lost results since this stamp.
    pub fn is_erased_from(self, job: Option<&Job>) -> bool {
        let results = job.map_or(0, Job::results);
        // Clearing a job's history resets its counters and its last result, but its status still counts as one result.
        let has_run_and_was_cleared = results > self.results && job.and_then(Job::last_result).is_none();
        results < self.results || has_run_and_was_cleared
    }
}
