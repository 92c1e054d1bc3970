//! Finds the runs that take too long. Does no I/O.
//!
//! While a run is believed to be in progress, the audit takes every skip of its `forbid` job as correct. This check
//! puts a time limit on that belief. It uses only the job list and the unfinished executions, so it also holds if the
//! belief is wrong. Nothing is started, stopped or unblocked because of it.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::report::DISPATCH_DELAY;
use super::schedule::Schedule;
use super::{Jobs, catch_up};
use crate::dkron::types::{Execution, Job};

/// The limit for a job without a valid `dkron-ha.io/expected-duration`. It applies once the run has caused a skip.
const DEFAULT_LIMIT: SignedDuration = SignedDuration::from_hours(1);

/// The oldest run of a job that has exceeded the job's limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LongRun {
    pub job: String,
    pub node: String,
    pub started_at: Timestamp,
    /// Whether dkron has skipped the job because of this run.
    pub has_caused_skip: bool,
}

/// Whether the job's metadata sets a limit.
pub fn has_limit(job: &Job) -> bool {
    matches!(job.expected_duration().map(catch_up::parse_window), Some(Ok(Some(_))))
}

pub fn has_invalid_limit(job: &Job) -> bool {
    job.expected_duration().is_some_and(|text| catch_up::parse_window(text).is_err())
}

/// Returns the oldest run of each job that takes too long. `unfinished` are the executions that have no result, or that
/// a server is still busy with.
pub fn find<'a>(jobs: &Jobs, unfinished: impl Iterator<Item = &'a Execution>) -> Vec<LongRun> {
    let mut found: Vec<_> = unfinished.filter_map(|execution| check(jobs, execution)).collect();
    found.sort_by(|a, b| a.job.cmp(&b.job).then(a.started_at.cmp(&b.started_at)));
    found.dedup_by(|later, first| later.job == first.job);
    found
}

/// A run is too long once it has exceeded the job's own limit. Without one, it must also have caused a skip.
fn check(jobs: &Jobs, execution: &Execution) -> Option<LongRun> {
    let job = jobs.get(&execution.job_name).filter(|job| !job.disabled && execution.has_started())?;
    let own_limit = match job.expected_duration().map(catch_up::parse_window) {
        // The value 0 turns the check off.
        Some(Ok(None)) => return None,
        Some(Ok(limit)) => limit,
        Some(Err(_)) | None => None,
    };
    // The retries and children of a `forbid` job are a part of its run, because dkron skips the job until they end.
    let is_retry = job.forbids_overlap() && execution.attempt > 1;
    let started_at = if is_retry { execution.dispatched_at() } else { execution.started_at };
    if jobs.read_at.duration_since(started_at) <= own_limit.unwrap_or(DEFAULT_LIMIT) {
        return None;
    }
    let has_caused_skip = job.forbids_overlap() && was_due_since(job, jobs, execution.dispatched_at());
    let exceeds_own_limit = own_limit.is_some() && (job.forbids_overlap() || execution.ended_at().is_none());
    (has_caused_skip || exceeds_own_limit).then(|| LongRun {
        job: execution.job_name.clone(),
        node: execution.node_name.clone(),
        started_at,
        has_caused_skip,
    })
}

/// Whether the job has been due again between `time` and the read of the job list.
fn was_due_since(job: &Job, jobs: &Jobs, time: Timestamp) -> bool {
    let due = match Schedule::of(job, &jobs.zones) {
        _ if !job.parent_job.is_empty() => jobs.get(&job.parent_job).and_then(|parent| parent.last_success),
        Ok(schedule) => schedule.next_after(time),
        // dkron does not move this field on when it skips a run.
        Err(_) => job.next,
    };
    // The parent's end is on the clock of its node.
    let margin = if job.parent_job.is_empty() { SignedDuration::ZERO } else { DISPATCH_DELAY };
    due.is_some_and(|due| due.duration_since(time) > margin && due < jobs.read_at && job.is_active_at(due))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::job_runs::test_data::{at, running};
    use crate::job_runs::zones::Zones;

    fn run(start: i64, end: Option<i64>) -> Execution {
        Execution { finished_at: end.map(at), ..running(start) }
    }

    /// The long runs at the second `now`, of a `forbid` job that is due every minute unless `patch` says otherwise.
    fn find_at(now: i64, patch: &Value, runs: &[Execution]) -> Vec<LongRun> {
        let mut job = json!({"name": "job", "schedule": "@every 1m", "concurrency": "forbid"});
        json_patch::merge(&mut job, patch);
        let parent = Job { name: "parent".into(), last_success: Some(at(100)), ..Job::default() };
        let jobs = Jobs::new(vec![Job::from_definition(&job.to_string()).unwrap(), parent], at(now));
        find(&jobs.observed_with(Zones::UTC, None), runs.iter())
    }

    fn limit(value: &str, concurrency: &str) -> Value {
        json!({"metadata": {"dkron-ha.io/expected-duration": value}, "concurrency": concurrency})
    }

    #[test]
    fn by_default_a_run_must_be_over_an_hour_old_and_have_caused_a_skip() {
        let is_long = |now, patch| !find_at(now, &patch, &[run(0, None)]).is_empty();
        assert!(!is_long(3600, json!({})) && is_long(3601, json!({})));
        assert!(!is_long(7000, json!({"schedule": "@every 2h"})) && is_long(7201, json!({"schedule": "@every 2h"})));
        for harmless in [
            json!({"concurrency": "allow"}),
            json!({"schedule": "@manually"}),
            json!({"disabled": true}),
            json!({"expires_at": at(30)}),
        ] {
            assert!(!is_long(90_000, harmless.clone()), "{harmless}");
        }
    }

    #[test]
    fn a_child_is_skipped_when_its_parent_succeeds_again() {
        let is_long = |start| !find_at(9000, &json!({"parent_job": "parent"}), &[run(start, None)]).is_empty();
        assert!(is_long(0) && !is_long(99) && !is_long(101));
    }

    #[test]
    fn the_metadata_sets_a_limit_for_any_job_or_turns_it_off() {
        let is_long = |now, value, concurrency| !find_at(now, &limit(value, concurrency), &[run(0, None)]).is_empty();
        assert!(!is_long(90, "90s", "allow") && is_long(91, "90s", "allow"));
        assert!(!is_long(9000, "6h", "forbid") && !is_long(900_000, "0", "forbid"));
        assert!(!is_long(3600, "soon", "forbid") && is_long(3601, "soon", "forbid"), "an invalid value is ignored");
    }

    #[test]
    fn a_run_that_has_ended_only_counts_while_it_blocks_its_job() {
        let is_long = |concurrency| !find_at(200, &limit("90s", concurrency), &[run(0, Some(5))]).is_empty();
        assert!(is_long("forbid") && !is_long("allow"));
    }

    #[test]
    fn the_children_and_retries_of_a_forbid_job_count_before_any_skip() {
        let retry = Execution { attempt: 3, started_at: at(180), ..run(0, Some(170)) };
        for execution in [run(0, Some(5)), retry] {
            let is_long = |concurrency| {
                let mut daily = limit("90s", concurrency);
                daily["schedule"] = "@every 24h".into();
                !find_at(200, &daily, std::slice::from_ref(&execution)).is_empty()
            };
            assert!(is_long("forbid") && !is_long("allow"), "{execution:?}");
        }
    }

    #[test]
    fn names_the_oldest_run_of_a_job() {
        let found = find_at(9000, &json!({}), &[run(50, None), run(10, None), run(10, None)]);
        assert_eq!(found, [LongRun { job: "job".into(), node: "a".into(), started_at: at(10), has_caused_skip: true }]);
    }
}
