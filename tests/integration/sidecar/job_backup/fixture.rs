//! Runs a sidecar with the job backup enabled, and reads its Secret and its Events.

use std::sync::MutexGuard;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::job_backup::list;
use dkron_ha::job_runs::status::{JobsStatus, SchedulerState};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until, wait_until};

use crate::fake_dkron::{FakeDkron, Scheduler, SharedDkron, make_jobs, serve};
use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::get;
use crate::sidecar::{TestSidecar, test_config};

/// Long enough for the sidecar to read the jobs several times.
pub const SEVERAL_POLLS: Duration = Duration::from_millis(600);

/// A sidecar next to a fake dkron that is the leader and starts with 20 jobs.
pub struct Fixture {
    pub kubernetes: FakeKubernetes,
    dkron: SharedDkron,
    pub sidecar: TestSidecar,
    _directory: TempDir,
}

impl Fixture {
    /// Starts the sidecar in a pod that has the job backup enabled, after applying a merge patch to that pod.
    pub async fn start(pod_patch: Value) -> Self {
        Self::start_with_access(pod_patch, true).await
    }

    /// Like [`Self::start`], but the API server may refuse the pod's requests for the Secret.
    pub async fn start_with_access(pod_patch: Value, has_access: bool) -> Self {
        let mut pod = server_pod("dkron-0", "10.0.0.1", true);
        pod["metadata"]["annotations"] = json!({"dkron-ha.io/jobs-copy": "secret"});
        json_patch::merge(&mut pod, &pod_patch);
        let kubernetes = FakeKubernetes::start(vec![pod]).await;
        kubernetes.state().backup_secret = Some(json!({"metadata": {"name": "dkron-ha-jobs"}}));
        kubernetes.state().is_secret_forbidden = !has_access;
        let (dkron, port) = serve(FakeDkron::with_jobs("first", make_jobs(20, "billing"))).await;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let sidecar = TestSidecar::with_config(test_config(port, port, kubernetes.address, directory.path()).await);
        Self { kubernetes, dkron, sidecar, _directory: directory }
    }

    /// Starts the sidecar, and waits for its first backup.
    pub async fn with_backup() -> Self {
        let fixture = Self::start(json!({})).await;
        fixture.wait_for_backup(20).await;
        fixture
    }

    pub fn dkron(&self) -> MutexGuard<'_, FakeDkron> {
        self.dkron.lock().expect("an unpoisoned lock")
    }

    /// Replaces dkron's state. As in a real cluster, there is no scheduler and no leader in between.
    pub async fn replace_dkron(&self, replacement: FakeDkron) {
        self.dkron().scheduler = Scheduler::Stopped;
        self.wait_for_status(|status| status.scheduler == SchedulerState::Stopped).await;
        self.dkron().is_follower = true;
        wait_until("the leader label to be reset", || !self.kubernetes.is_labelled_leader("dkron-0")).await;
        *self.dkron() = replacement;
    }

    pub async fn wait_for_status(&self, condition: impl Fn(&JobsStatus) -> bool) {
        let read = async || get(self.sidecar.port, "/v1/jobs-status").await.body;
        let is_met = async || serde_json::from_str(&read().await).is_ok_and(|status| condition(&status));
        assert!(
            poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, is_met).await,
            "unexpected status: {}",
            read().await
        );
    }

    pub fn secret_data(&self) -> Value {
        self.kubernetes.state().backup_secret.as_ref().expect("the backup Secret")["data"].clone()
    }

    /// Returns the names of the jobs in one of the job lists of the backup Secret, if that list exists. `version` names
    /// the list, such as `latest` for the last backup, or `kept` for jobs that are retained for a manual restore.
    pub fn backup_job_names(&self, version: &str) -> Option<Vec<String>> {
        let data = self.secret_data();
        let compressed = STANDARD.decode(data[format!("dkron_{version}.json.gz")].as_str()?).expect("valid base64");
        let json = list::decompress(&compressed, list::MAX_JSON_BYTES).expect("valid gzip");
        let jobs: Vec<Value> = serde_json::from_slice(&json).expect("a JSON array");
        Some(jobs.iter().map(|job| job["name"].as_str().expect("a job name").to_owned()).collect())
    }

    pub fn backup_job_count(&self, version: &str) -> Option<usize> {
        self.backup_job_names(version).map(|names| names.len())
    }

    pub async fn wait_for_backup(&self, job_count: usize) {
        let description = format!("a backup of {job_count} jobs");
        wait_until(&description, || self.backup_job_count("latest") == Some(job_count)).await;
    }

    pub fn has_event(&self, reason: &str) -> bool {
        self.kubernetes.state().events.iter().any(|event| event["reason"] == reason)
    }

    /// Waits for an Event on the StatefulSet that has this reason, and whose note contains `text`.
    pub async fn wait_for_event(&self, reason: &str, text: &str) {
        let is_match = |event: &Value| {
            let has_text = event["note"].as_str().is_some_and(|note| note.contains(text));
            has_text && event["reason"] == reason && event["regarding"]["kind"] == "StatefulSet"
        };
        let description = format!("the Event {reason} with {text:?}");
        wait_until(&description, || self.kubernetes.state().events.iter().any(is_match)).await;
    }
}
