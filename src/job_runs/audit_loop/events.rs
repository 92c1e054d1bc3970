//! Collects what the audit has to announce in Kubernetes Events, and words their messages, which Kubernetes calls
//! notes. Does no I/O.
//!
//! The audit adds its findings to [`News`]. For each of the three Events, the sidecar asks for the next note, such as
//! [`News::missed_note`], writes the Event, and then calls the matching `clear_` method.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use k8s_openapi::jiff::Timestamp;

use crate::common::diagnostics::{CATCH_UP_FAILED, RUNS_MISSED};
use crate::common::job_error::JobError;
use crate::common::k8s::event_limiter::REPEAT_INTERVAL;
use crate::common::text::{count_of, list_names};
use crate::job_runs::report::{Cause, Miss, Outcome};

/// The findings that no Event has announced yet.
#[derive(Debug, Default)]
pub struct News {
    misses: BTreeMap<Cause, Misses>,
    unknown: BTreeSet<String>,
    /// When a miss with each cause was last announced.
    announced_at: BTreeMap<Cause, Timestamp>,
    caught_up: VecDeque<Start>,
    /// The jobs that could not be caught up, by the reason.
    failed: BTreeMap<&'static str, BTreeSet<String>>,
    /// The number of finished catch-ups that the metrics have not counted yet, by their outcome.
    pub outcomes: BTreeMap<&'static str, u64>,
}

#[derive(Debug)]
struct Start {
    job: String,
    note: String,
    is_requested: bool,
}

/// The misses with one cause.
#[derive(Debug)]
struct Misses {
    /// The number of missed runs of each job.
    runs: BTreeMap<String, usize>,
    first_due: Timestamp,
    last_due: Timestamp,
    at_least: bool,
    has_catch_up: bool,
}

impl News {
    /// Queues a miss for `RunsMissed`. One that only continues an entry of the report is left out if its cause was
    /// announced recently.
    pub(super) fn add_miss(&mut self, miss: &Miss, is_new: bool, now: Timestamp) {
        let announced_at = self.announced_at.get(&miss.cause);
        if !is_new && announced_at.is_some_and(|time| now < *time + REPEAT_INTERVAL) {
            return;
        }
        let Miss { job, runs, first_due, last_due, at_least, cause, .. } = miss.clone();
        if miss.is_unknown() {
            self.announced_at.insert(cause, now);
            self.unknown.insert(job);
            return;
        }
        let empty = Misses { runs: BTreeMap::new(), first_due, last_due, at_least, has_catch_up: false };
        let misses = self.misses.entry(cause).or_insert(empty);
        misses.runs.insert(job, runs);
        misses.first_due = misses.first_due.min(first_due);
        misses.last_due = misses.last_due.max(last_due);
        misses.at_least |= at_least;
        misses.has_catch_up |= miss.outcome().deadline().is_some();
    }

    /// Counts a finished catch-up for the metrics, and queues an Event if it has started the job or has failed.
    pub(super) fn add_outcome(&mut self, miss: &Miss, outcome: &Outcome) {
        let Miss { job, last_due: due, .. } = miss;
        let (label, problem) = match outcome {
            Outcome::CaughtUp { at } => {
                let (name, late) = (list_names([&**job]), at.duration_since(*due).as_secs());
                let asker = if miss.request().is_some() { "a person asked for that" } else { "it asks for catch-up" };
                let proof =
                    miss.proof.map(|proof| format!("; dkron had not started the scheduled run: {}", proof.text()));
                let proof = proof.unwrap_or_default();
                let note = format!("started {name}, {late} s after it was due at {due:.0}, because {asker}{proof}");
                self.caught_up.push_back(Start { job: job.clone(), note, is_requested: miss.request().is_some() });
                ("started", None)
            }
            Outcome::Expired => ("expired", Some("the deadline passed before the job could be started")),
            Outcome::Unconfirmed { .. } => {
                ("unconfirmed", Some("dkron may have been asked to start the job, but has recorded no execution"))
            }
            Outcome::Unknown { .. } => ("unknown", Some("it is no longer certain that the run was missed")),
            Outcome::Superseded { .. } => ("superseded", None),
            _ => ("cancelled", None),
        };
        *self.outcomes.entry(label).or_default() += 1;
        if let Some(problem) = problem {
            self.failed.entry(problem).or_default().insert(job.clone());
        }
    }

    pub(super) fn add_undelivered(&mut self, job: &str) {
        let problem = "dkron has failed twice to deliver the run to a node; dkron-ha keeps trying until the deadline";
        self.failed.entry(problem).or_default().insert(job.to_owned());
    }

    /// The note of the next Event `RunsMissed`, if there is something to say.
    pub fn missed_note(&self, namespace: &str) -> Option<String> {
        let mut findings: Vec<_> = self.misses.iter().map(|(cause, misses)| misses.describe(*cause)).collect();
        if !self.unknown.is_empty() {
            let names = list_names(self.unknown.iter().map(String::as_str));
            findings.push(format!("it is unknown whether a run was missed by {names}"));
        }
        let has_catch_up = self.misses.values().any(|misses| misses.has_catch_up);
        let next = if has_catch_up {
            "only the jobs that ask for catch-up will be started"
        } else {
            "none of these is rerun automatically"
        };
        (!findings.is_empty()).then(|| {
            format!("{RUNS_MISSED}: {}; {next}, see `dkron-ha jobs missed -n {namespace}`", findings.join("; "))
        })
    }

    pub fn clear_missed(&mut self, now: Timestamp) {
        self.announced_at.extend(std::mem::take(&mut self.misses).into_keys().map(|cause| (cause, now)));
        self.unknown.clear();
    }

    /// The note of the next Event `RunCaughtUp`.
    pub fn caught_up_note(&self) -> Option<String> {
        let count = self.starts_in_next_note();
        if count > 1 {
            let names = list_names(self.caught_up.iter().take(count).map(|start| &*start.job));
            return Some(format!("started {names}, because a person asked for that"));
        }
        self.caught_up.front().map(|start| start.note.clone())
    }

    pub fn clear_caught_up(&mut self) {
        self.caught_up.drain(..self.starts_in_next_note().min(self.caught_up.len()));
    }

    /// The starts of a command share an Event, because writing one takes longer than starting a job.
    fn starts_in_next_note(&self) -> usize {
        self.caught_up.iter().take_while(|start| start.is_requested).count().max(1)
    }

    /// The note of the next Event `CatchUpFailed`.
    pub fn failed_note(&self) -> Option<String> {
        let (problem, jobs) = self.failed.first_key_value()?;
        let detail = format!("{}: {problem}", list_names(jobs.iter().map(String::as_str)));
        Some(JobError::new(CATCH_UP_FAILED, detail).to_string())
    }

    pub fn clear_failed(&mut self) {
        self.failed.pop_first();
    }
}

impl Misses {
    fn describe(&self, cause: Cause) -> String {
        let Self { runs, first_due, last_due, at_least, .. } = self;
        let total = runs.values().fold(0, |sum, runs| runs.saturating_add(sum));
        // Name the jobs with the fewest missed runs first. One missed daily run matters more than many missed ticks.
        let mut jobs: Vec<_> = runs.iter().collect();
        jobs.sort_by_key(|(_, runs)| **runs);
        let due = if first_due == last_due {
            format!("at {first_due:.0}")
        } else {
            format!("between {first_due:.0} and {last_due:.0}")
        };
        format!(
            "{}{} did not start: {}; due {due}, cause: {}",
            if *at_least { "at least " } else { "" },
            count_of(total, "run"),
            list_names(jobs.into_iter().map(|(job, _)| job.as_str())),
            cause.text(),
        )
    }
}
