//! Without a proof that the backup is current and belongs to this cluster, its jobs come back as disabled.

use serde_json::json;
use test_support::wait::asynchronous::wait_until;

use super::fixture::Fixture;
use crate::fake_dkron::{FakeDkron, make_jobs};

pub async fn expect_held(fixture: &Fixture, cause: &str) {
    *fixture.dkron() = FakeDkron::empty("second");
    fixture.wait_for_event("JobsHeld", cause).await;
    fixture.wait_for_problem("DKHA-411", true).await;
    assert_eq!(fixture.dkron().created_count, 20);
    assert_eq!(fixture.dkron().enabled_count, 0);
}

pub async fn expect_enabled(fixture: &Fixture) {
    *fixture.dkron() = FakeDkron::empty("second");
    fixture.wait_for_event("JobsRestored", "restored 20 jobs").await;
    assert_eq!(fixture.dkron().api.jobs, make_jobs(20, "billing"));
}

/// Changes the jobs while the Secret cannot be written, and waits until the sidecar has noticed that.
async fn outdate(fixture: &Fixture) {
    fixture.kubernetes.state().secret_writes_left = Some(0);
    fixture.dkron().api.jobs.pop_first();
    wait_until("the mark on the Lease", || fixture.is_marked_outdated()).await;
}

#[tokio::test]
async fn a_backup_that_could_not_be_written_is_held_through_further_losses() {
    let fixture = Fixture::with_backup().await;
    outdate(&fixture).await;
    fixture.stop_dkron().await;
    fixture.kubernetes.state().secret_writes_left = None;
    expect_held(&fixture, "the backup was out of date").await;

    wait_until("a backup of the held jobs", || !fixture.is_marked_outdated()).await;
    fixture.replace_dkron(FakeDkron::empty("third")).await;
    fixture.wait_for_status(|status| status.count == Some(20)).await;
    fixture.wait_for_problem("DKHA-411", true).await;
    assert_eq!(fixture.dkron().enabled_count, 0);
}

#[tokio::test]
async fn a_backup_that_has_caught_up_again_is_enabled() {
    let fixture = Fixture::with_backup().await;
    outdate(&fixture).await;
    fixture.dkron().api.jobs = make_jobs(20, "billing");
    wait_until("the mark to be removed", || !fixture.is_marked_outdated()).await;
    fixture.stop_dkron().await;
    fixture.kubernetes.state().secret_writes_left = None;
    expect_enabled(&fixture).await;
}

#[tokio::test]
async fn a_backup_that_was_turned_off_is_held() {
    let fixture = Fixture::with_backup().await;
    let set_mode = |mode| fixture.kubernetes.state().pods[0]["metadata"]["annotations"]["dkron-ha.io/jobs-copy"] = mode;
    set_mode(json!("none"));
    wait_until("the mark on the Lease", || fixture.is_marked_outdated()).await;
    fixture.stop_dkron().await;
    set_mode(json!("secret"));
    expect_held(&fixture, "the backup was out of date").await;
}

#[tokio::test]
async fn jobs_that_were_never_backed_up_alert_until_the_cluster_has_a_job() {
    let fixture = Fixture::start_with_access(json!({}), false).await;
    wait_until("the mark on the Lease", || fixture.is_marked_outdated()).await;
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    fixture.kubernetes.state().is_secret_forbidden = false;
    fixture.wait_for_problem("DKHA-414", true).await;
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    fixture.wait_for_problem("DKHA-414", true).await;

    fixture.dkron().api.jobs = make_jobs(1, "billing");
    fixture.wait_for_problem("DKHA-414", false).await;
}

/// Starts a backed-up cluster whose record names another StatefulSet, as after that one has been deleted.
async fn with_backup_of_a_deleted_set() -> Fixture {
    let fixture = Fixture::with_backup().await;
    fixture.stop_dkron().await;
    fixture.edit_record("set-1", "set-0");
    fixture
}

#[tokio::test]
async fn a_new_installation_is_held_until_a_user_enables_its_jobs_in_dkron() {
    let fixture = with_backup_of_a_deleted_set().await;
    expect_held(&fixture, "deleted together with its data").await;

    fixture.dkron().api.jobs.values_mut().for_each(|job| job.disabled = false);
    fixture.wait_for_problem("DKHA-411", false).await;
    wait_until("the marks to be removed", || fixture.dkron().api.jobs == make_jobs(20, "billing")).await;
}

#[tokio::test]
async fn a_restored_namespace_is_enabled() {
    let fixture = with_backup_of_a_deleted_set().await;
    fixture.kubernetes.state().backup_secret.as_mut().expect("a Secret")["metadata"]["uid"] = "a copy".into();
    expect_enabled(&fixture).await;
}
