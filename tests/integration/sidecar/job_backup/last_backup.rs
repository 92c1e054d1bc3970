//! The backup that a stopping leader's wrapper asks for, and the limit on other writes.

use std::time::Duration;

use dkron_ha::job_runs::overview::response::{BackupStatus, SchedulerState};
use dkron_ha::sidecar::Timing;
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;

use super::fixture::Fixture;
use crate::fake_dkron::{Scheduler, make_jobs};
use crate::sidecar::fast_timing;

/// Does what the wrapper does before it stops dkron.
async fn request_last_backup(fixture: &Fixture) {
    let mut socket = UnixStream::connect(fixture.directory.path().join("backup.sock")).await.expect("a connection");
    assert_eq!(socket.read(&mut [0]).await.expect("the end of the connection"), 0);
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
    for is_listed in [true, false] {
        let fixture = without_polls().await;
        fixture.kubernetes.state().secret_writes_left = Some(0);
        fixture.dkron().api.jobs.pop_first();
        fixture.dkron().is_job_list_failing = !is_listed;
        request_last_backup(&fixture).await;
        assert!(fixture.is_marked_outdated(), "{is_listed}");
    }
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
async fn a_stream_of_large_changes_is_postponed_and_marked_but_saved_at_the_stop() {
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
