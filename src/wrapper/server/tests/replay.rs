//! Tests that a server that has started counts as ready only once it has applied its Raft log.

use super::harness::{ALL, Harness};
use crate::wrapper::server::*;

/// A restarted server that has applied 10 of the leader's 1500 results.
fn replaying(leader_ordinal: u32) -> Harness {
    let mut harness = Harness::restarted(0, &ALL);
    harness.local_jobs = Ok(JobTotals { jobs: 4, results: 10 });
    harness.leader_jobs = Ok(JobTotals { jobs: 4, results: 1500 });
    harness.join(leader_ordinal, &ALL)
}

fn log_applied(harness: &Harness) -> Option<bool> {
    harness.machine.state(harness.now).log_applied
}

#[test]
fn is_ready_once_its_jobs_match_the_leaders() {
    let mut harness = replaying(1);
    harness.advance(100_000);
    assert!(!harness.is_ready());
    assert_eq!(log_applied(&harness), Some(false));
    assert_eq!(harness.reason(), &Reason::ApplyingLog);
    harness.local_jobs = harness.leader_jobs.clone();
    harness.advance(500);
    assert!(harness.is_ready());
    assert_eq!(log_applied(&harness), Some(true));
}

#[test]
fn catches_up_with_a_leader_that_never_stops_recording_results() {
    let mut harness = replaying(1);
    for results in 1501..1505 {
        harness.leader_jobs = Ok(JobTotals { jobs: 4, results });
        harness.local_jobs = Ok(JobTotals { jobs: 4, results: results - 1 });
        harness.advance(250);
    }
    assert!(harness.is_ready());
}

#[test]
fn the_results_of_a_deleted_job_do_not_count() {
    let mut harness = replaying(1);
    harness.local_jobs = Ok(JobTotals { jobs: 5, results: 9000 });
    harness.advance(10_000);
    assert!(!harness.is_ready());
}

#[test]
fn stops_waiting_after_three_minutes_and_says_so() {
    let mut harness = replaying(1);
    harness.advance(175_000);
    assert!(!harness.is_ready());
    harness.advance(5_000);
    assert!(harness.is_ready());
    assert_eq!(log_applied(&harness), None);
    assert!(harness.logged.contains(&Reason::LogReplayTimedOut));
}

#[test]
fn a_leader_has_no_server_to_wait_for() {
    assert!(replaying(0).is_ready());
}

#[test]
fn does_not_wait_for_a_leader_whose_jobs_cannot_be_read() {
    let mut harness = replaying(1);
    harness.leader_jobs = Err("dkron returned HTTP 401".into());
    harness.advance(6_000);
    assert!(harness.is_ready());
    assert_eq!(log_applied(&harness), None);
}
