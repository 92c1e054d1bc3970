//! Tells the runs that dkron's scheduler has started from those that a request has, such as a run by hand. dkron does
//! not record that, so it is inferred from the time of the dispatch. Does no I/O.
//!
//! This matters when a leader stops: dkron waits for the runs of its scheduler, and the sidecar has to wait for all
//! others.

use k8s_openapi::jiff::Timestamp;

use super::schedule::Schedule;
use super::zones::Zones;
use crate::dkron::types::{Execution, Job};

/// Whether `run`, which is one of the `dispatched` runs, needs no wait of its own before dkron leaves. That holds for a
/// run that began in a second in which its job was due, and for a child that runs as a part of its parent's run.
pub fn is_scheduled_run(run: &Execution, job: &Job, zones: &Zones, dispatched: &[Execution]) -> bool {
    if !job.parent_job.is_empty() {
        // The parent's run stays in `/v1/busy` after its end, until its children have ended.
        let is_parent_run = |other: &Execution| {
            *other.job_name == *job.parent_job && other.ended_at().is_some() && other.group < run.group
        };
        return dispatched.iter().any(is_parent_run);
    }
    let second = run.dispatched_at().as_second();
    let was_due = match Schedule::of(job, zones) {
        Ok(Schedule::Every(period)) => job.next.is_some_and(|next| (next.as_second() - second) % period.as_secs() == 0),
        Ok(schedule) => Timestamp::from_second(second).is_ok_and(|time| schedule.includes(time)),
        Err(_) => false,
    };
    // The scheduler starts a job once in a second, and either of two runs may be that one.
    let is_twin = |other: &Execution| {
        other.job_name == run.job_name && other.group != run.group && other.dispatched_at().as_second() == second
    };
    was_due && !dispatched.iter().any(is_twin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::test_data::{at, finished, job, running};

    fn is_scheduled(job: &Job, second: i64, others: &[Execution]) -> bool {
        is_scheduled_run(&running(second), job, &Zones::UTC, &[others, &[running(second)]].concat())
    }

    #[test]
    fn a_run_is_the_schedulers_if_it_is_the_only_one_from_a_due_second() {
        let every = Job { next: Some(at(120)), ..job("@every 30s") };
        for job in [job("0 * * * * *"), every] {
            assert_eq!([60, 61].map(|second| is_scheduled(&job, second, &[])), [true, false], "{job:?}");
            assert!(!is_scheduled(&job, 60, &[Execution { group: running(60).group + 1, ..running(60) }]));
        }
        assert!(!is_scheduled(&job("@manually"), 60, &[]));
    }

    #[test]
    fn a_child_is_a_part_of_its_parents_run_only_after_that_has_ended() {
        let child = Job { parent_job: "parent".into(), ..job("* * * * * *") };
        let after = |run| is_scheduled(&child, 60, &[Execution { job_name: "parent".into(), ..run }]);
        assert_eq!([after(finished(50, 9)), after(running(50))], [true, false]);
    }
}
