//! The backup that a stopping leader's wrapper asks for, and the limit on other writes.

use std::pin::pin;
use std::time::Duration;

use dkron_ha::common::protocol::leave_request::LeaveRequest;
use dkron_ha::job_runs::overview::response::{BackupStatus, SchedulerState};
use dkron_ha::sidecar::Timing;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use test_support::wait::asynchronous::{DEFAULT_TIMEOUT, wait_until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::fixture::{Fixture, SEVERAL_POLLS};
use crate::fake_dkron::{Scheduler, make_jobs};
use crate::sidecar::fast_timing;

const FULL_STOP: LeaveRequest = LeaveRequest { max_wait: Duration::from_secs(600), loses_jobs: true };

/// Does what the wrapper does before it stops dkron.
async fn ask_to_leave(fixture: &Fixture, request: LeaveRequest) {
    let mut socket = UnixStream::connect(fixture.directory.path().join("backup.sock")).await.expect("a connection");
    socket.write_all(format!("{}\n", json!(request)).as_bytes()).await.expect("an open connection");
    socket.read_exact(&mut [0; 2]).await.expect("the whole answer");
}

async fn request_last_backup(fixture: &Fixture) {
    ask_to_leave(fixture, LeaveRequest::default()).await;
}

/// Asserts that a full stop waits for as long as `release` has not been called.
async fn assert_waits_until(fixture: &Fixture, release: impl FnOnce()) {
    let mut leave = pin!(ask_to_leave(fixture, FULL_STOP));
    assert!(timeout(SEVERAL_POLLS, &mut leave).await.is_err(), "the stop did not wait");
    release();
    timeout(DEFAULT_TIMEOUT, leave).await.expect("the end of the wait");
}

/// Starts a sidecar that reads the jobs only once by itself.
async fn without_polls() -> Fixture {
    let never = Duration::from_secs(3600);
    let timing = Timing { job_poll_interval: never, backup_poll_interval: never, ..fast_timing() };
    let fixture = Fixture::start_with_timing(json!({}), true, &timing).await;
    fixture.wait_for_backup(20).await;
    fixture
}

#[tokio::test]
async fn saves_the_jobs_before_it_answers() {
    let fixture = without_polls().await;
    fixture.dkron().api.jobs.pop_first();
    request_last_backup(&fixture).await;
    assert_eq!(fixture.backup_job_count("latest"), Some(19));
    assert!(!fixture.is_marked_outdated());
}

#[tokio::test]
async fn marks_the_backup_as_outdated_before_it_answers_if_it_cannot_save() {
    let fixture = without_polls().await;
    fixture.kubernetes.state().secret_writes_left = Some(0);
    fixture.dkron().api.jobs.pop_first();
    request_last_backup(&fixture).await;
    assert!(fixture.is_marked_outdated());
}

#[tokio::test]
async fn a_stop_that_loses_the_jobs_waits_until_they_are_saved_and_ends_with_a_final_heartbeat() {
    for is_listed in [true, false] {
        let fixture = without_polls().await;
        fixture.kubernetes.state().forbidden_resource = Some("dkron-ha-");
        fixture.dkron().api.jobs.pop_first();
        fixture.dkron().is_job_list_failing = !is_listed;
        assert_waits_until(&fixture, || {
            fixture.kubernetes.state().forbidden_resource = None;
            fixture.dkron().is_job_list_failing = false;
        })
        .await;
        assert_eq!(fixture.backup_job_count("latest"), Some(19));
        fixture.dkron().is_follower = true;
        wait_until("the final heartbeat", || fixture.backup_heartbeat().is_some_and(|last| last.is_final)).await;
        assert!(!fixture.is_marked_outdated());
    }
}

#[tokio::test]
async fn a_stop_with_nothing_to_save_does_not_wait_for_the_api_server() {
    let fixture = without_polls().await;
    fixture.kubernetes.state().forbidden_resource = Some("dkron-ha-");
    timeout(DEFAULT_TIMEOUT, ask_to_leave(&fixture, FULL_STOP)).await.expect("an answer");
}

/// The leader loses its quorum if the other servers exit first. That says nothing about the backup.
#[tokio::test]
async fn a_leader_that_is_deposed_during_its_last_backup_does_not_mark_it() {
    let timing = Timing { last_backup_timeout: SEVERAL_POLLS, ..fast_timing() };
    let fixture = Fixture::start_with_timing(json!({}), true, &timing).await;
    fixture.wait_for_backup(20).await;
    fixture.dkron().is_job_list_failing = true;
    request_last_backup(&fixture).await;
    fixture.dkron().is_follower = true;
    ask_to_leave(&fixture, FULL_STOP).await;
    assert!(!fixture.is_marked_outdated());
}

#[tokio::test]
async fn a_full_stop_waits_for_a_run_unless_dkron_does() {
    let fixture = Fixture::with_backup().await;
    let run_at = |time: &str| {
        let group = time.parse::<Timestamp>().expect("a time").as_nanosecond();
        json!({"job_name": "job-0000", "node_name": "agent", "group": i64::try_from(group).expect("a recent time")})
    };
    fixture.dkron().job("job-0000").other_fields.insert("schedule".into(), "0 * * * * *".into());
    fixture.dkron().busy = vec![run_at("2027-01-01T09:00:00.004Z")];
    timeout(DEFAULT_TIMEOUT, ask_to_leave(&fixture, FULL_STOP)).await.expect("no wait for a scheduled run");

    fixture.dkron().busy.push(run_at("2027-01-01T09:00:17.004Z"));
    assert_waits_until(&fixture, || fixture.dkron().busy.truncate(1)).await;
}

#[tokio::test]
async fn follows_a_terminating_leader_that_has_stopped_its_scheduler_and_waits_for_its_runs() {
    let fixture = Fixture::start(json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}})).await;
    fixture.wait_for_backup(20).await;
    request_last_backup(&fixture).await;
    fixture.dkron().scheduler = Scheduler::Stopped;
    fixture.wait_for_status(|status| status.scheduler == SchedulerState::Stopped && status.count.is_none()).await;
    fixture.dkron().api.jobs.pop_first();
    fixture.wait_for_backup(19).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_a_stream_of_large_changes_is_postponed_and_marked_but_saved_at_the_stop() {
    let fixture = Fixture::with_backup().await;
    // Each of these lists takes about a third of the Secret.
    let change = |count| {
        let mut jobs = make_jobs(count, "billing");
        let noise: String = std::iter::repeat_with(fastrand::alphanumeric).take(450_000).collect();
        jobs.values_mut().next().expect("a job").other_fields.insert("owner".into(), noise.into());
        fixture.dkron().api.jobs = jobs;
    };
    let mut count = 20;
    while !fixture.is_marked_outdated() {
        count += 1;
        assert!(count < 60, "every change was written");
        change(count);
        let is_seen = |backup: &BackupStatus| matches!(backup, BackupStatus::Saved { jobs, current, .. } if *jobs == count || !current);
        fixture.wait_for_status(|status| is_seen(&status.backup)).await;
    }
    assert_eq!(fixture.backup_job_count("latest"), Some(count - 1));

    request_last_backup(&fixture).await;
    assert_eq!(fixture.backup_job_count("latest"), Some(count));
    assert!(!fixture.is_marked_outdated());
}
