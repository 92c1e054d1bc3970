//! Finds a moment at which replacing a pod costs no run, and the runs that it has cost after all. Does no I/O.
//!
//! A moment is quiet if no job has just been due, and none is due until the replacement is over. With a job that is due
//! every minute, that is about two seconds after the full minute. [`Timetable`] finds such a moment from the schedules,
//! and [`lost_runs`] compares the schedules with the executions afterwards.

use std::iter::successors;
use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::dkron::types::{Execution, Job};
use crate::job_runs::overview::job_state::next_run;
use crate::job_runs::schedule::{Schedule, every_period};
use crate::job_runs::zones::Zones;

/// A run is listed in `/v1/busy` at most this long after it was due.
const DISPATCH_TIME: SignedDuration = SignedDuration::from_millis(1500);

/// With gaps that are shorter than this, no moment is better than another.
const USEFUL_GAP: SignedDuration = SignedDuration::from_secs(5);

/// dkron keeps this many executions of a job.
const MAX_EXECUTIONS: usize = 100;

/// The times at which the job is due. The zone of dkron's container is unknown, and is nearly always UTC.
pub fn due_times(job: &Job, during: Range<Timestamp>) -> Vec<Timestamp> {
    let Ok(schedule) = Schedule::of(job, &Zones::UTC) else { return Vec::new() };
    let times = successors(next_run(job, &Zones::UTC, None, during.start), |time| schedule.next_after(*time));
    times.take_while(|time| *time < during.end).filter(|time| job.is_active_at(*time)).collect()
}

/// Whether the scheduler has started the run, itself or through a parent. A leader that leaves waits for no other run.
/// A short `@every` period counts, although its times are unknown.
pub fn is_scheduled(job: &Job, run: &Execution) -> bool {
    if !job.parent_job.is_empty() {
        return true;
    }
    let at = run.dispatched_at();
    match every_period(&job.schedule) {
        Some(period) => period < USEFUL_GAP * 4,
        None => !due_times(job, at - DISPATCH_TIME..at).is_empty(),
    }
}

/// The due times of all jobs while the command may wait for a quiet moment.
pub struct Timetable {
    /// Sorted. The last one is the end of the table.
    times: Vec<Timestamp>,
    wait: Range<Timestamp>,
    /// The gap that the replacement needs, or else the longest that there is.
    gap: SignedDuration,
}

impl Timetable {
    /// `wait` is the time in which the command may wait, and `needed` is how long the replacement disturbs the cluster.
    pub fn new(jobs: &[Job], wait: Range<Timestamp>, needed: SignedDuration) -> Self {
        let end = wait.end + needed;
        let mut times: Vec<_> =
            jobs.iter().flat_map(|job| due_times(job, wait.start - DISPATCH_TIME..end)).chain([end]).collect();
        times.sort_unstable();
        let starts = [wait.start].into_iter().chain(times.iter().copied());
        let longest = starts.zip(&times).map(|(start, end)| end.duration_since(start)).max().unwrap_or_default();
        Self { gap: needed.min(longest - 2 * DISPATCH_TIME), times, wait }
    }

    /// Whether no run has just been due, and none is about to be. In the second half of the wait, a shorter and shorter
    /// gap will do, because the runs in progress may fill the long ones.
    pub fn is_quiet(&self, now: Timestamp) -> bool {
        let time_left = self.wait.end.duration_since(now);
        let whole_wait = self.wait.end.duration_since(self.wait.start);
        // This is 1 in the first half of the wait, and then falls to 0.
        let share_of_gap = (2.0 * time_left.div_duration_f64(whole_wait)).clamp(0.0, 1.0);
        let next = self.times.iter().find(|time| **time > now - DISPATCH_TIME);
        self.gap < USEFUL_GAP || next.is_none_or(|next| next.duration_since(now) >= self.gap.mul_f64(share_of_gap))
    }
}

/// The times at which a job with a fixed schedule was due, and neither started nor was rightly skipped.
pub fn lost_runs(job: &Job, executions: &[Execution], during: Range<Timestamp>) -> Vec<Timestamp> {
    let mut checked = during;
    // dkron may have dropped the executions of earlier runs.
    if executions.len() >= MAX_EXECUTIONS {
        let oldest = executions.iter().map(Execution::dispatched_at).min();
        checked.start = checked.start.max(oldest.unwrap_or(checked.start));
    }
    let due = due_times(job, checked);
    let mut lost = Vec::new();
    for (index, &time) in due.iter().enumerate() {
        let next_time = due.get(index + 1).copied().unwrap_or(Timestamp::MAX);
        if !executions.iter().any(|run| accounts_for(run, job, time..next_time)) {
            lost.push(time);
        }
    }
    lost
}

/// Whether `run` is the one that was due at the start of `period`, or is the reason why dkron has skipped that one.
fn accounts_for(run: &Execution, job: &Job, period: Range<Timestamp>) -> bool {
    let was_running = run.dispatched_at() < period.start && run.ended_at().is_none_or(|end| end >= period.start);
    run.has_started() && (period.contains(&run.dispatched_at()) || (job.forbids_overlap() && was_running))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn job(schedule: &str) -> Job {
        Job { name: "job".into(), schedule: schedule.into(), ..Job::default() }
    }

    #[test]
    fn the_quiet_moment_is_just_after_a_run_and_in_the_longest_gap() {
        let first = |schedules: &[&str]| {
            let jobs: Vec<_> = schedules.iter().copied().map(job).collect();
            let table = Timetable::new(&jobs, at(30)..at(210), SignedDuration::from_secs(45));
            (30..210).find(|second| table.is_quiet(at(*second))).unwrap()
        };
        assert_eq!([first(&[]), first(&["0 0 0 1 1 *"]), first(&["*/2 * * * * *"])], [30; 3]);
        assert_eq!(first(&["0 * * * * *"]), 62);
        assert_eq!(first(&["0 * * * * *", "10 * * * * *", "40 * * * * *"]), 72);
    }

    #[test]
    fn a_run_between_two_due_times_is_not_scheduled() {
        let run =
            |millis: i64| Execution { group: (at(0).as_millisecond() + millis) * 1_000_000, ..Execution::default() };
        assert_eq!([20, 7000].map(|millis| is_scheduled(&job("0 * * * * *"), &run(millis))), [true, false]);
    }

    #[test]
    fn a_run_is_lost_unless_it_has_started_or_its_predecessor_was_in_the_way() {
        let run = |start: i64, end| Execution {
            node_name: "a".into(),
            group: at(start).as_nanosecond().try_into().unwrap(),
            finished_at: Some(at(end)),
            ..Execution::default()
        };
        let (runs, allow) = ([run(0, 12), run(30, 31)], job("*/10 * * * * *"));
        assert_eq!(lost_runs(&allow, &runs, at(5)..at(35)), [at(10), at(20)]);
        assert_eq!(lost_runs(&Job { concurrency: "forbid".into(), ..allow }, &runs, at(5)..at(35)), [at(20)]);
    }
}
