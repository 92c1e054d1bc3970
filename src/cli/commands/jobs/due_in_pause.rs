//! Counts the runs that were due while some jobs were paused, from their schedules. Does no I/O.
//!
//! `jobs resume` prints the count, together with the command that starts those jobs once.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use k8s_openapi::jiff::Timestamp;

use super::flag_place;
use crate::common::text::{as_argument, count_of};
use crate::dkron::types::Job;
use crate::job_runs::pause::Pauses;
use crate::job_runs::requests::since_flag;
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::Zones;

/// The runs of one job are counted up to this number.
const MAX_RUNS: usize = 100;

pub struct DueInPause<'a> {
    /// The due times of each job that has any.
    times: BTreeMap<&'a str, Vec<Timestamp>>,
    /// The children whose parent may have run meanwhile, each with the start of its pause.
    children: BTreeMap<&'a str, Timestamp>,
}

impl<'a> DueInPause<'a> {
    /// Finds the due times of the resumed `jobs`. They are as they were in the pause, which has ended `now`.
    pub fn count(jobs: &[&'a Job], zones: &Zones, now: Timestamp) -> Self {
        let names: BTreeSet<_> = jobs.iter().map(|job| &job.name).collect();
        let mut due = Self { times: BTreeMap::new(), children: BTreeMap::new() };
        for job in jobs {
            let (Some(pauses), Ok(schedule)) = (Pauses::of(job), Schedule::of(job, zones)) else { continue };
            if !job.parent_job.is_empty() && !names.contains(&job.parent_job) {
                due.children.insert(&job.name, pauses.since());
            }
            let times = successors(Some(job.active_after(pauses.since())), |time| schedule.next_after(*time)).skip(1);
            let times: Vec<_> =
                times.take_while(|time| *time < now && job.is_active_at(*time)).take(MAX_RUNS).collect();
            if !times.is_empty() {
                due.times.insert(&job.name, times);
            }
        }
        due
    }

    /// Returns the count, and the command that starts the jobs. That command lists them by name if `names_jobs` is set,
    /// and selects the cluster with `place`, such as `cron -n billing`.
    pub fn describe(&self, names_jobs: bool, place: &str, now: Timestamp) -> String {
        let is_cut = |times: &Vec<_>| times.len() == MAX_RUNS;
        // `--since` must reach back to the last due time of every job.
        let last_times = self.times.values().filter_map(|times| times.last().copied());
        let Some(oldest) = last_times.chain(self.children.values().copied()).min() else {
            return "No run is left from the pause.".into();
        };
        let names: String = if names_jobs {
            self.times.keys().chain(self.children.keys()).map(|job| as_argument(job) + " ").collect()
        } else {
            String::new()
        };
        let command =
            format!("dkron-ha jobs run --missed {names}{}{}", flag_place(place), since_flag(Some(oldest), now));
        if self.times.is_empty() {
            return format!("To start each job whose parent has run in the pause once:\n  {command}");
        }
        let least = if self.times.values().any(is_cut) || !self.children.is_empty() { "at least " } else { "" };
        let (runs, jobs) =
            (count_of(self.times.values().map(Vec::len).sum(), "run"), count_of(self.times.len(), "job"));
        format!("Due in the pause: {least}{runs} of {jobs}. To start each of those jobs once:\n  {command}")
    }
}
