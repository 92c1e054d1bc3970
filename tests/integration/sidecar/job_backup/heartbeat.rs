//! A restore only enables the jobs if the backup was being kept up until the servers stopped.

use std::time::Duration;

use dkron_ha::common::k8s::backup_heartbeat::BackupHeartbeat;
use dkron_ha::job_runs::overview::response::BackupStatus;
use dkron_ha::sidecar::Timing;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use test_support::wait::asynchronous::wait_until;

use super::fixture::{Fixture, LEASE_PATH};
use super::held::{expect_enabled, expect_held};
use crate::net::get;
use crate::sidecar::fast_timing;

/// A heartbeat must still outlast a pause of a busy machine.
async fn with_short_heartbeats() -> Fixture {
    let timing = Timing { stop_notice_delay: Duration::from_secs(6), ..fast_timing() };
    let fixture = Fixture::start_with_timing(json!({}), true, &timing).await;
    fixture.wait_for_backup(20).await;
    wait_until("a heartbeat", || fixture.backup_heartbeat().is_some()).await;
    fixture
}

/// Takes the sidecar's access away for longer than a heartbeat lasts, stops dkron, and returns that heartbeat.
async fn outlive(fixture: &Fixture) -> BackupHeartbeat {
    fixture.kubernetes.state().forbidden_resource = Some("dkron-ha-");
    fixture.dkron().api.jobs.pop_first();
    let last = fixture.backup_heartbeat().expect("a heartbeat");
    wait_until("the heartbeat to expire", || Timestamp::now() > last.expires_at).await;
    fixture.stop_dkron().await;
    fixture.kubernetes.state().forbidden_resource = None;
    last
}

#[tokio::test]
async fn a_backup_that_the_servers_have_outlived_is_held() {
    let fixture = with_short_heartbeats().await;
    outlive(&fixture).await;
    assert!(!fixture.is_marked_outdated());
    expect_held(&fixture, "the servers may have run on").await;
}

#[tokio::test]
async fn a_backup_is_enabled_if_the_controller_saw_the_servers_stop_in_time() {
    let fixture = with_short_heartbeats().await;
    let last = outlive(&fixture).await;
    let record = json!({"at": last.expires_at, "noticedAt": Timestamp::now()}).to_string();
    let patch = json!({"metadata": {"annotations": {"stopped.dkron-ha.io/dkron": record}}});
    json_patch::merge(fixture.kubernetes.state().applied.get_mut(LEASE_PATH).expect("the Lease"), &patch);
    expect_enabled(&fixture).await;
}

#[tokio::test]
async fn a_server_that_waits_for_a_leader_keeps_the_heartbeat_going() {
    let fixture = with_short_heartbeats().await;
    fixture.stop_dkron().await;
    let last = fixture.backup_heartbeat().expect("a heartbeat");
    wait_until("the leader's heartbeat to expire", || Timestamp::now() > last.expires_at).await;
    expect_enabled(&fixture).await;
}

#[tokio::test]
async fn a_failure_shows_in_the_status_at_once_and_in_the_metrics_later() {
    let timing = Timing { backup_failure_delay: Duration::from_secs(3600), ..fast_timing() };
    let fixture = Fixture::start_with_timing(json!({}), true, &timing).await;
    fixture.wait_for_backup(20).await;
    fixture.kubernetes.state().forbidden_resource = Some("dkron-ha-");
    fixture.wait_for_status(|status| matches!(status.backup, BackupStatus::Failed { recent: true, .. })).await;
    assert!(!get(fixture.sidecar.port, "/metrics").await.body.contains("jobs_copy_problem{"));

    fixture.kubernetes.state().forbidden_resource = None;
    fixture.wait_for_status(|status| matches!(status.backup, BackupStatus::Saved { current: true, .. })).await;
}
