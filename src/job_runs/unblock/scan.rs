//! Decides whose executions to read next, in the search for unfinished ones.
//!
//! dkron has no query for unfinished executions, and reading one job's executions costs it a scan of its whole store.
//! Reading them for 10,000 jobs would take two minutes of CPU time. The search therefore starts with the likely jobs,
//! and is limited to a small share of dkron's time.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::dkron::types::Job;
use crate::job_runs::report::DISPATCH_DELAY;
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::Zones;

/// The share of the time that dkron may spend on the search.
pub const BUDGET_SHARE: f64 = 0.006;

/// A run that was due this long before a read of the executions may have been dispatched after it.
const MAX_DISPATCH_DELAY: SignedDuration = SignedDuration::from_secs(12);

/// How far back to look for a due time of a job that has neither a result nor been read.
const FIRST_LOOKBACK: SignedDuration = SignedDuration::from_hours(24);

/// How often to read the executions of a job whose due times are unknown, such as a child job.
const UNSCHEDULED_INTERVAL: SignedDuration = SignedDuration::from_secs(60);

/// How often to read the executions of any other job. This finds the lost result of a run that was started by hand.
const ROUTINE_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// Why a job's executions should be read. The most urgent reason sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// dkron may start the job beside a run that it does not count.
    RunOverlooked,
    /// The job has been due since its last result, or had an unfinished execution at the last read.
    ResultMissing,
    Unscheduled,
    Routine,
}

/// Returns why the executions of `job` should be read at `now`, if they should. `last_read` is the previous read.
pub fn priority(job: &Job, last_read: Option<Timestamp>, now: Timestamp, zones: &Zones) -> Option<Priority> {
    let is_stale = |interval| last_read.is_none_or(|time| now.duration_since(time) >= interval);
    let schedule = Schedule::parse(&job.name, &job.schedule, &job.timezone, zones);
    let Some(schedule) = schedule.ok().filter(|_| job.parent_job.is_empty()) else {
        return is_stale(UNSCHEDULED_INTERVAL).then_some(Priority::Unscheduled);
    };
    let accounted_until = job.last_result().max(last_read.map(|time| time - MAX_DISPATCH_DELAY));
    let next_due = schedule.next_after(accounted_until.unwrap_or(now - FIRST_LOOKBACK));
    if next_due.is_some_and(|due| now.duration_since(due) >= DISPATCH_DELAY) {
        return Some(Priority::ResultMissing);
    }
    is_stale(ROUTINE_INTERVAL).then_some(Priority::Routine)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("2026-06-01T{time}Z").parse().unwrap()
    }

    #[test]
    fn a_daily_job_is_suspect_as_soon_as_its_result_is_missing() {
        let check = |last_success: Timestamp, last_read: Option<&str>, now| {
            let job = Job { schedule: "0 0 9 * * *".into(), last_success: Some(last_success), ..Job::default() };
            priority(&job, last_read.map(at), at(now), &Zones::UTC)
        };
        let yesterday = at("09:00:05") - SignedDuration::from_hours(24);
        assert_eq!(check(yesterday, Some("08:59:00"), "08:59:30"), None);
        assert_eq!(check(yesterday, Some("08:59:00"), "09:00:10"), Some(Priority::ResultMissing));
        assert_eq!(check(yesterday, None, "15:00:00"), Some(Priority::ResultMissing));
        assert_eq!(check(yesterday, Some("09:00:30"), "09:01:00"), None);
        assert_eq!(check(at("09:00:05"), Some("08:59:00"), "09:00:10"), None);
        assert_eq!(check(at("09:00:05"), Some("08:59:00"), "09:04:00"), Some(Priority::Routine));
    }

    #[test]
    fn a_child_job_is_read_every_minute() {
        let job = Job { parent_job: "parent".into(), ..Job::default() };
        let check = |now| priority(&job, Some(at("09:00:00")), at(now), &Zones::UTC);
        assert_eq!([check("09:00:59"), check("09:01:00")], [None, Some(Priority::Unscheduled)]);
    }
}
