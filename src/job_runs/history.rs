//! A job's stored executions, and whether dkron has erased any. Does no I/O.
//!
//! Deleting a job or clearing its history erases the executions of every job whose name begins with its name. dkron also
//! keeps only 100 for each job. Both always take the oldest executions.

use std::collections::BTreeSet;
use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::dkron::types::{Execution, Job};

/// The stored executions of a job and of its relatives.
#[derive(Debug, Default)]
pub struct History {
    pub own: Vec<Execution>,
    pub parent: Vec<Execution>,
    /// Only needed for a `forbid` job, whose run lasts until those of its descendants have ended.
    pub descendants: Vec<Execution>,
}

impl History {
    /// When each run of the job was dispatched, oldest first. The attempts and nodes of one run share that time.
    pub fn starts(&self) -> Vec<Timestamp> {
        let started = self.own.iter().filter(|execution| execution.has_started());
        started.map(Execution::dispatched_at).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether a node broke off a dispatch of that time before it confirmed the start. An agent does that while it is
    /// leaving, and also if its dkron is of another major version.
    pub fn has_refusal(&self, during: Range<Timestamp>) -> bool {
        self.own.iter().any(|run| !run.has_started() && during.contains(&run.dispatched_at()))
    }

    /// By how much the clock of an execution's node is behind the leader's, at least. No run starts before its dispatch.
    pub fn clock_lag(&self, execution: &Execution) -> SignedDuration {
        let attempts = self.own.iter().filter(|other| execution.attempt > 1 && other.is_same_run(execution));
        let first_start = attempts.map(|attempt| attempt.started_at).fold(execution.started_at, Timestamp::min);
        execution.dispatched_at().duration_since(first_start).max(SignedDuration::ZERO)
    }

    /// Whether an execution had ended by `time`. If so, none has been erased since.
    pub fn reaches_back_to(&self, time: Timestamp) -> bool {
        self.own.iter().any(|execution| execution.ended_at().is_some_and(|end| end <= time))
    }

    /// Whether `job` counts more results than it has executions, and those may have been erased after `time`.
    pub fn is_erased_since(&self, time: Timestamp, job: &Job) -> bool {
        let stored = self.own.iter().filter(|execution| execution.finished_at.is_some()).count();
        usize::try_from(job.results()).is_ok_and(|results| results > stored) && !self.reaches_back_to(time)
    }

    /// The times of the last success and the last error of `job`, if their executions have been erased.
    pub fn erased_results(&self, job: &Job) -> impl Iterator<Item = Timestamp> {
        [job.last_success, job.last_error].into_iter().flatten().filter(|end| !self.reaches_back_to(*end))
    }
}
