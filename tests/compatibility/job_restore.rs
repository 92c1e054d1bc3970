//! Restores the job backup that an earlier release wrote, with the current restore code and a model of dkron.

use std::sync::Mutex;

use axum::body::Body;
use axum::http::{Method, Response};
use dkron_ha::common::job_error::JobError;
use dkron_ha::dkron::{DkronError, DkronTransport};
use dkron_ha::job_backup::restore::{self, Target};
use dkron_ha::job_backup::store::{self, SecretData, Version};
use dkron_ha::job_backup::sync::{ClusterIdentity, Environment, LeaseRecords, SyncOutcome, Synchronizer};
use dkron_ha::job_definitions::apply::{Applied, Distance, Progress, Writer};
use dkron_ha::job_definitions::list;
use dkron_ha::job_definitions::plan::Origin;
use dkron_ha::job_definitions::source::JobSource;
use dkron_ha::job_runs::earlier_runs::{ForbidJob, Obstacles};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::job_api::{Job, JobApi};

use crate::stored_data::assert_keeps;
use crate::{fixture, read_json, recorded};

const RECORD_KEY: &str = "dkron_record.json";

/// The ID that the release gave to a cluster does not tell its age.
const NEW_CLUSTER_ID: &str = "3f2a9c1e-5b7d-4e8f-9a0b-1c2d3e4f5a6b";

/// A cluster without jobs, in a namespace that has the recorded Secret.
struct Cluster {
    namespace: String,
    dkron: Mutex<JobApi>,
    secret: Mutex<SecretData>,
}

impl Cluster {
    fn new() -> Self {
        let secret = read_json(fixture("7f75ea3/jobs-secret.json"));
        Self { namespace: "billing".into(), dkron: Mutex::default(), secret: Mutex::new(secret) }
    }

    fn jobs(&self) -> Vec<Job> {
        self.dkron.lock().expect("an unpoisoned lock").jobs.values().cloned().collect()
    }

    fn secret(&self) -> SecretData {
        self.secret.lock().expect("an unpoisoned lock").clone()
    }

    fn record(&self) -> Value {
        serde_json::from_slice(&self.secret()[RECORD_KEY].0).expect("JSON")
    }

    /// Runs one round of the sidecar's backup, which must be a restore.
    async fn restore(&self) -> Applied {
        let identity = ClusterIdentity {
            namespace: self.namespace.clone(),
            name: "dkron".into(),
            id: NEW_CLUSTER_ID.into(),
            bootstrapped: true,
            ..ClusterIdentity::default()
        };
        let jobs = restore::read_jobs(self, usize::MAX).await.expect("the cluster's jobs");
        match Synchronizer::default().sync(self, &identity, jobs, self.now(), false).await {
            Ok(SyncOutcome::Restored { created, doubt: None, .. }) => created,
            other => panic!("expected a restore: {other:?}"),
        }
    }
}

impl DkronTransport for Cluster {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        Ok(self.dkron.lock().expect("an unpoisoned lock").handle(&method, path, &json))
    }
}

impl Target for Cluster {
    async fn find_earlier_runs(&self, _: &[ForbidJob<'_>]) -> Obstacles {
        Obstacles::new()
    }
}

impl Environment for Cluster {
    async fn read_secret(&self) -> Result<Secret, JobError> {
        Ok(Secret { data: Some(self.secret()), ..Secret::default() })
    }

    async fn write_secret(&self, secret: Secret) -> Result<(), JobError> {
        *self.secret.lock().expect("an unpoisoned lock") = secret.data.expect("data in the Secret");
        Ok(())
    }

    async fn read_lease(&self) -> Result<LeaseRecords, JobError> {
        Ok(LeaseRecords::default())
    }

    async fn renew_heartbeat(&self, _: Timestamp, _: usize) -> Result<(), JobError> {
        Ok(())
    }

    async fn write_outdated(&self, _: Option<&str>) -> Result<(), JobError> {
        panic!("the backup is current")
    }

    async fn confirm_leadership(&self) -> Result<(), JobError> {
        Ok(())
    }

    fn now(&self) -> Timestamp {
        "2026-12-25T12:00:00Z".parse().expect("a time")
    }
}

/// Returns a job with the fields that all recorded jobs have.
fn job(name: &str) -> Job {
    let job = json!({
        "name": name, "schedule": "@daily", "executor": "shell", "executor_config": {"command": "true"},
        "concurrency": "allow",
    });
    serde_json::from_value(job).expect("a job")
}

fn latest_jobs() -> [Job; 2] {
    [
        Job { dependent_jobs: Some(vec!["reminders".into()]), ..job("invoices") },
        Job { parent_job: "invoices".into(), ..job("reminders") },
    ]
}

#[tokio::test]
async fn the_latest_jobs_are_restored_with_all_fields() {
    let cluster = Cluster::new();
    let mut expected_record = cluster.record();
    expected_record["clusterId"] = NEW_CLUSTER_ID.into();
    assert_eq!(cluster.restore().await, Applied { planned: 2, count: 2, rejected: Vec::new() });
    assert_eq!(cluster.jobs(), latest_jobs());
    assert_eq!(cluster.record(), expected_record);
}

#[tokio::test]
async fn a_restore_that_the_release_began_is_finished() {
    // The release created each job enabled, and was interrupted between the parent and its child.
    let cluster = Cluster::new();
    assert!(cluster.dkron.lock().expect("an unpoisoned lock").save(job("invoices")));
    let mut record = cluster.record();
    json_patch::merge(&mut record, &json!({"clusterId": NEW_CLUSTER_ID, "restoring": true}));
    let bytes = k8s_openapi::ByteString(record.to_string().into_bytes());
    cluster.secret.lock().expect("an unpoisoned lock").insert(RECORD_KEY.into(), bytes);

    assert_eq!(cluster.restore().await, Applied { planned: 1, count: 1, rejected: Vec::new() });
    assert_eq!(cluster.jobs(), latest_jobs());
    assert_eq!(cluster.record()["restoring"], false);
}

#[tokio::test]
async fn the_older_lists_can_be_restored_manually_after_an_automatic_restore() {
    let restored = Cluster::new();
    restored.restore().await;
    for (version, name) in [(Version::Previous, "invoices"), (Version::Kept, "deleted")] {
        let compressed = &restored.secret()[&store::list_key("dkron", version)];
        let file = list::decompress(&compressed.0, list::MAX_JSON_BYTES).expect("gzip");
        let wanted = JobSource::from_json(file).expect("a job list");

        let cluster = Cluster::new();
        let existing = restore::list(&cluster).await.expect("the cluster's jobs");
        let writer = Writer { dkron: &cluster, distance: Distance::Remote, progress: &Progress::default() };
        let result = restore::restore_manually(&writer, &wanted, existing, Origin::File { now: cluster.now() })
            .await
            .expect("a restore");
        assert_eq!(result.created.expect("a first pass").applied.count, 1);
        assert_eq!(cluster.jobs(), [job(name)]);
    }
}

#[tokio::test]
async fn the_backup_of_every_later_release_is_restored_and_enabled() {
    for Secret { metadata, data, .. } in recorded("dkron-ha-jobs.json").iter().map(read_json) {
        let (namespace, secret) = (metadata.namespace.expect("a namespace"), Mutex::new(data.expect("data")));
        let cluster = Cluster { namespace, secret, ..Cluster::new() };
        let mut expected_record = cluster.record();
        expected_record["clusterId"] = NEW_CLUSTER_ID.into();
        cluster.restore().await;
        let enabled: Vec<_> = cluster.jobs().into_iter().filter(|job| !job.disabled).map(|job| job.name).collect();
        assert_eq!(enabled, ["invoices", "invoices-lost"]);
        assert_keeps(&expected_record, &cluster.record());
    }
}
