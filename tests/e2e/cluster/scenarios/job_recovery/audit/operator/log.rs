//! The record of what the operator did, with which a scenario tells the causes of runs apart.

use std::iter::successors;
use std::ops::Range;
use std::time::Duration;

use super::Action;
use super::definition::{Definition, name};

pub struct Entry {
    /// When the request was sent, as Unix time.
    pub at: Duration,
    pub action: Action,
    pub job: String,
    /// The job after the action, as far as the operator knows.
    pub definition: Option<Definition>,
    pub error: Option<String>,
}

/// Oldest first. A restore has an entry for each of its jobs.
#[derive(Default)]
pub struct Log(pub Vec<Entry>);

impl Log {
    pub fn count_successes(&self, action: Action) -> usize {
        let mut times: Vec<_> = self
            .0
            .iter()
            .filter(|entry| entry.action == action && entry.error.is_none())
            .map(|entry| entry.at)
            .collect();
        times.dedup();
        times.len()
    }

    /// The job's latest definition at this Unix time, even if it had been deleted by then.
    pub fn definition_at(&self, job: &str, time: Duration) -> Option<Definition> {
        self.0.iter().rev().filter(|entry| entry.job == job && entry.at <= time).find_map(|entry| entry.definition)
    }

    /// Counts the requests to run the job or one of its ancestors. A request that failed may still have started it.
    pub fn count_manual_runs(&self, job: &str, during: &Range<Duration>) -> usize {
        let starts_job = |entry: &&Entry| {
            let parent = |job: &String| self.definition_at(job, entry.at)?.timing.parent().map(name);
            successors(Some(job.to_owned()), parent).any(|ancestor| ancestor == entry.job)
        };
        let requests = self.0.iter().filter(|entry| entry.action == Action::Run && during.contains(&entry.at));
        requests.filter(starts_job).count()
    }

    /// One line for each action on the job, and for each that erased its executions through a prefix of its name.
    pub fn describe(&self, job: &str, during: &Range<Duration>) -> String {
        let is_relevant = |entry: &&Entry| {
            let erases = matches!(entry.action, Action::Delete | Action::Recreate | Action::ClearHistory);
            during.contains(&entry.at) && (entry.job == job || (erases && job.starts_with(&entry.job)))
        };
        let line = |Entry { at, action, job, definition, error }: &Entry| {
            let timing = definition.map(|definition| format!(" {:?}", definition.timing)).unwrap_or_default();
            let error = error.as_ref().map(|error| format!(", failed: {error}")).unwrap_or_default();
            format!("      {at:.1?} {action:?} {job}{timing}{error}\n")
        };
        self.0.iter().filter(is_relevant).map(line).collect()
    }
}
