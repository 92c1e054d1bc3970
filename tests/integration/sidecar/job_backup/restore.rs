//! When the sidecar restores the jobs, and how it continues after a failure.

use std::time::{Duration, SystemTime};

use dkron_ha::common::diagnostics;
use dkron_ha::common::protocol::cluster_id;
use serde_json::json;

use super::fixture::Fixture;
use crate::fake_dkron::{FakeDkron, Scheduler, make_jobs, parse_jobs};
use crate::net::get;

/// The form of cluster ID that earlier releases created. It does not tell the cluster's age.
const RANDOM_UUID: &str = "3f2a9c1e-5b7d-4e8f-9a0b-1c2d3e4f5a6b";

fn id_of_cluster_aged(age: Duration) -> String {
    let bootstrapped_at = (SystemTime::now() - age).duration_since(SystemTime::UNIX_EPOCH).expect("a time after 1970");
    cluster_id::new(RANDOM_UUID, bootstrapped_at).expect("a cluster ID")
}

#[tokio::test]
async fn restores_jobs_into_a_new_cluster_but_not_after_they_were_deleted() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    // The "20" at the end of the expected text is the start of the year in the backup's timestamp.
    fixture.wait_for_event("JobsRestored", "restored 20 jobs from the backup taken at 20").await;
    assert_eq!(fixture.dkron().api.jobs, make_jobs(20, "billing"));

    fixture.dkron().api.jobs.clear();
    fixture.wait_for_backup(0).await;
    fixture.replace_dkron(FakeDkron::empty("third")).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.dkron().created_count, 0);
    assert_eq!(fixture.backup_job_count("kept"), Some(20));
}

#[tokio::test]
async fn restores_into_a_young_cluster_without_overwriting_the_job_of_a_client() {
    let fixture = Fixture::with_backup().await;
    let young_id = id_of_cluster_aged(Duration::from_secs(30));
    fixture.replace_dkron(FakeDkron::with_jobs(&young_id, make_jobs(1, "client"))).await;
    fixture.wait_for_event("JobsRestored", "restored 20 jobs").await;

    let mut expected = make_jobs(20, "billing");
    expected.extend(make_jobs(1, "client"));
    assert_eq!(fixture.dkron().api.jobs, expected);
    assert_eq!(fixture.dkron().created_count, 19);
    assert!(!fixture.has_event("JobsNotRestored"));
}

#[tokio::test]
async fn restores_only_once_the_scheduler_has_started() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron { scheduler: Scheduler::Stopped, ..FakeDkron::empty("second") }).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.dkron().created_count, 0);

    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_event("JobsRestored", "restored 20 jobs").await;
}

#[tokio::test]
async fn next_leader_resumes_a_failed_restore() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron { job_limit: Some(7), ..FakeDkron::empty("second") }).await;
    fixture.wait_for_event("JobsCopyFailed", "answered POST /v1/jobs with 500").await;
    assert_eq!(fixture.backup_job_count("latest"), Some(20));

    let restored_so_far = fixture.dkron().api.jobs.clone();
    fixture.replace_dkron(FakeDkron::with_jobs("second", restored_so_far)).await;
    fixture.wait_for_event("JobsRestored", "restored 20 jobs").await;
    assert_eq!(fixture.dkron().api.jobs, make_jobs(20, "billing"));
    assert_eq!(fixture.dkron().created_count, 13);
}

#[tokio::test]
async fn enables_no_job_until_the_secret_records_that_all_exist() {
    let fixture = Fixture::with_backup().await;
    // The write that starts the restore succeeds, and the one that ends it conflicts.
    fixture.kubernetes.state().secret_writes_left = Some(1);
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    fixture.wait_for_event("JobsCopyFailed", "the object has been modified").await;
    assert_eq!(fixture.dkron().created_count, 20);
    assert_eq!(fixture.dkron().enabled_count, 0);
    assert!(!fixture.has_event("JobsRestored"));

    fixture.kubernetes.state().secret_writes_left = None;
    fixture.wait_for_event("JobsRestored", "restored 20 jobs").await;
    assert_eq!(fixture.dkron().api.jobs, make_jobs(20, "billing"));
    assert_eq!(fixture.dkron().created_count, 20);
    assert_eq!(fixture.dkron().enabled_count, 20);
}

#[tokio::test]
async fn names_the_disabled_one_off_job_whichever_pass_was_interrupted() {
    let one_off = |name: &str| json!({"name": name, "schedule": "@every 1h", "ephemeral": true});
    for (secret_writes_left, job_limit, message) in
        [(Some(1), None, "restored 22 jobs"), (None, Some(22), "enabled 20 jobs of an interrupted restore")]
    {
        let fixture = Fixture::with_backup().await;
        fixture.dkron().api.jobs.extend(parse_jobs([one_off("lost"), one_off("registered-again")]));
        fixture.wait_for_backup(22).await;

        fixture.kubernetes.state().secret_writes_left = secret_writes_left;
        let young_id = id_of_cluster_aged(Duration::from_secs(30));
        let dkron = FakeDkron::with_jobs(&young_id, parse_jobs([one_off("registered-again")]));
        fixture.replace_dkron(FakeDkron { job_limit, ..dkron }).await;
        fixture.wait_for_event("JobsCopyFailed", "DKHA-407").await;
        assert!(fixture.dkron().job("lost").disabled);

        fixture.kubernetes.state().secret_writes_left = None;
        fixture.dkron().job_limit = None;
        fixture.wait_for_event("JobsRestored", message).await;
        let only_the_lost_job = format!("DKHA-409: {}: lost;", diagnostics::ONE_OFF_JOBS_DISABLED.title());
        fixture.wait_for_event("JobsNotRestored", &only_the_lost_job).await;
    }
}

#[tokio::test]
async fn does_not_restore_into_an_adopted_cluster() {
    // An adopted cluster is one that dkron bootstrapped without the wrapper. Its ID is the StatefulSet's UID.
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron::empty("set-1")).await;
    fixture.wait_for_event("JobsNotRestored", "DKHA-405").await;
    assert_eq!(fixture.dkron().created_count, 0);
    assert_eq!(fixture.backup_job_count("kept"), Some(20));
}

#[tokio::test]
async fn does_not_restore_into_a_cluster_that_has_jobs_and_may_be_old() {
    for id in [&id_of_cluster_aged(Duration::from_secs(25 * 3600)), RANDOM_UUID] {
        let fixture = Fixture::with_backup().await;
        fixture.replace_dkron(FakeDkron::with_jobs(id, make_jobs(1, "another"))).await;
        fixture.wait_for_event("JobsNotRestored", "DKHA-405").await;
        fixture.wait_for_several_polls().await;
        let metrics = get(fixture.sidecar.port, "/metrics").await.body;
        assert!(metrics.contains("DKHA-405"), "{metrics}");
        assert_eq!(fixture.dkron().created_count, 0);
        assert_eq!(fixture.backup_job_count("kept"), Some(19));
    }
}

#[tokio::test]
async fn restores_the_other_jobs_when_dkron_rejects_one() {
    let fixture = Fixture::with_backup().await;
    fixture.dkron().api.jobs.extend(parse_jobs([json!({"name": "a", "schedule": "invalid"})]));
    fixture.wait_for_backup(21).await;
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    let only_job_a_rejected = format!("DKHA-406: {}: a: its schedule is invalid;", diagnostics::JOBS_REJECTED.title());
    fixture.wait_for_event("JobsNotRestored", &only_job_a_rejected).await;
    fixture.wait_for_backup(20).await;
    assert_eq!(fixture.backup_job_count("kept"), Some(1));
}

#[tokio::test]
async fn neither_restores_nor_overwrites_a_backup_of_another_cluster_or_format() {
    let cases = [("jobs/", "staging/", "DKHA-401"), (r#""format":1"#, r#""format":2"#, "DKHA-402")];
    for (original, replacement, code) in cases {
        let fixture = Fixture::with_backup().await;
        fixture.edit_record(original, replacement);
        let data = fixture.secret_data();

        fixture.replace_dkron(FakeDkron::empty("second")).await;
        fixture.wait_for_event("JobsCopyRefused", code).await;
        fixture.dkron().api.jobs = make_jobs(1, "another");
        fixture.wait_for_several_polls().await;
        assert_eq!(fixture.dkron().created_count, 0);
        assert_eq!(fixture.secret_data(), data);
    }
}
