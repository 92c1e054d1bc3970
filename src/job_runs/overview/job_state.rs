//! Tells from a job's definition and last result whether it is going to run. Does no I/O.

use std::iter::successors;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::dkron::types::Job;
use crate::job_runs::Jobs;
use crate::job_runs::jobs::MAX_DEPTH;
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::Zones;

/// The states that need attention sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobState {
    /// A restore has left it disabled, until a person decides.
    Held,
    /// A restore has left it disabled, until an earlier run has ended.
    Waiting,
    Blocked,
    /// A run has [exceeded its limit](crate::job_runs::long_runs).
    TooLong,
    NoNode,
    /// It is waiting for a catch-up that dkron keeps failing to deliver.
    Undelivered,
    /// It is enabled, but dkron [never gets to start it](crate::job_runs::report::NeverRuns).
    NeverRuns,
    Failing,
    /// Its last run has failed, and the next one has been going for a while.
    #[serde(rename(serialize = "running"))]
    RunningAfterFailure,
    /// A run did not start, and `dkron-ha status` still reports that.
    LostRun,
    /// Like `LostRun`, but the run may have started.
    UnknownRun,
    Running,
    Ok,
    Paused,
    /// Its `starts_at` is in the future.
    NotStarted,
    /// It is a child of a job that will not run.
    ParentIdle,
    /// Its schedule has no time in the future.
    NoNextRun,
    Expired,
    Disabled,
    /// A state that this release does not know.
    #[serde(other)]
    Unknown,
}

impl JobState {
    /// Returns `NoNode`, `Failing`, `Ok` or an inactive state. The others need more facts.
    pub fn of(job: &Job, jobs: &Jobs, has_node: bool, now: Timestamp) -> Self {
        let mut ancestors = successors(jobs.get(&job.parent_job), |job| jobs.get(&job.parent_job)).take(MAX_DEPTH);
        let has_idle_ancestor = ancestors.any(|ancestor| Self::why_idle(ancestor, now).is_some());
        match Self::why_idle(job, now).or(has_idle_ancestor.then_some(Self::ParentIdle)) {
            None if !has_node => Self::NoNode,
            None | Some(Self::NoNextRun | Self::ParentIdle) if job.last_error > job.last_success => Self::Failing,
            idle => idle.unwrap_or(Self::Ok),
        }
    }

    fn why_idle(job: &Job, now: Timestamp) -> Option<Self> {
        if job.is_paused() {
            Some(Self::Paused)
        } else if job.disabled {
            Some(Self::Disabled)
        } else if job.expires_at.is_some_and(|end| end <= now) {
            Some(Self::Expired)
        } else if !job.is_active_at(now) {
            Some(Self::NotStarted)
        } else {
            // Whether a schedule is ever due again hardly depends on the time zone.
            let schedule = Schedule::of(job, &Zones::UTC).ok()?;
            (schedule.has_fixed_times() && schedule.next_after(now).is_none()).then_some(Self::NoNextRun)
        }
    }

    /// Whether dkron does not try to run the job at present, which may be what its owner wants.
    pub fn is_inactive(self) -> bool {
        self > Self::Ok
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Waiting => "waiting",
            Self::Blocked => "blocked",
            Self::TooLong => "runs too long",
            Self::NoNode => "no node",
            Self::Undelivered => "undelivered",
            Self::NeverRuns => "never runs",
            Self::Failing => "failing",
            Self::RunningAfterFailure => "running again",
            Self::LostRun => "lost a run",
            Self::UnknownRun => "may have lost a run",
            Self::Running => "running",
            Self::Ok => "ok",
            Self::Paused => "paused",
            Self::NotStarted => "starts later",
            Self::ParentIdle => "parent inactive",
            Self::NoNextRun => "never due again",
            Self::Expired => "expired",
            Self::Disabled => "disabled",
            Self::Unknown => "unknown",
        }
    }
}

/// When dkron will next start the job by its schedule. Only dkron knows the phase of an `@every` job, and the times in a
/// zone that is not among `zones`.
pub fn next_run(job: &Job, zones: &Zones, scheduler_start: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
    let next = match Schedule::of(job, zones) {
        // A new scheduler restarts the period, but leaves `next` as it is until it first runs the job.
        Ok(Schedule::Every(period)) => {
            job.next.max(scheduler_start.and_then(|start| start.checked_add(period).ok())).filter(|next| *next >= now)
        }
        Err(_) => job.next.filter(|next| *next >= now),
        Ok(schedule) => schedule.next_after(job.active_after(now)),
    };
    next.filter(|next| job.is_scheduled() && job.is_active_at(*next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::test_data::{at, job};

    fn state(job: &Job, has_node: bool) -> JobState {
        let parent = |name: &str, disabled| Job { name: name.into(), disabled, ..self::job("@daily") };
        let middle = Job { parent_job: "off".into(), ..parent("middle", false) };
        JobState::of(job, &Jobs::new(vec![parent("on", false), parent("off", true), middle], at(0)), has_node, at(100))
    }

    #[test]
    fn names_each_reason_for_which_dkron_does_not_try_to_run_a_job() {
        let child = |parent: &str| Job { parent_job: parent.into(), ..job("") };
        let cases = [
            (Job { disabled: true, last_error: Some(at(1)), ..job("@daily") }, JobState::Disabled),
            (Job { expires_at: Some(at(99)), ..job("@daily") }, JobState::Expired),
            (Job { starts_at: Some(at(101)), ..job("@daily") }, JobState::NotStarted),
            (job("0 0 0 30 2 *"), JobState::NoNextRun),
            (job(&format!("@at {}", at(50))), JobState::NoNextRun),
            (child("middle"), JobState::ParentIdle),
        ];
        for (job, expected) in cases {
            assert_eq!([state(&job, true), state(&job, false)], [expected; 2], "{job:?}");
        }
        for job in [child("on"), job("@manually"), job("@every 1h"), job("unknown syntax")] {
            assert_eq!([state(&job, true), state(&job, false)], [JobState::Ok, JobState::NoNode], "{job:?}");
        }
    }

    #[test]
    fn a_new_scheduler_moves_the_next_run_of_an_every_job() {
        let next =
            |next, start| next_run(&Job { next: Some(at(next)), ..job("@every 1h") }, &Zones::UTC, start, at(900));
        assert_eq!([next(3600, None), next(3600, Some(at(600)))], [Some(at(3600)), Some(at(4200))]);
        assert_eq!(next(4400, Some(at(600))), Some(at(4400)), "the job was saved after that start");
    }

    #[test]
    fn a_job_is_failing_until_its_next_success() {
        let with = |last_success| Job { last_error: Some(at(10)), last_success, ..job("@daily") };
        let states = [None, Some(at(5)), Some(at(20))].map(|success| state(&with(success), true));
        assert_eq!(states, [JobState::Failing, JobState::Failing, JobState::Ok]);
    }
}
