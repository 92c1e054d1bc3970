//! Runs a sidecar with the job backup enabled, and reads its Secret and its Events.

use std::sync::MutexGuard;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::k8s::backup_heartbeat::BackupHeartbeat;
use dkron_ha::job_definitions::list;
use dkron_ha::job_runs::overview::response::{JobsStatus, SchedulerState};
use dkron_ha::sidecar::{SidecarConfig, Timing};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until, wait_until};

use crate::fake_dkron::{FakeDkron, Scheduler, SharedDkron, make_jobs, serve};
use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::get;
use crate::sidecar::{TestSidecar, fast_timing, test_config, wait_for_more_polls};

/// Long enough for the sidecar to read the jobs several times.
pub const SEVERAL_POLLS: Duration = Duration::from_millis(600);

pub const LEASE_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/jobs/leases/dkron-ha-scheduler";

/// A sidecar next to a fake dkron that is the leader and starts with 20 jobs.
pub struct Fixture {
    pub kubernetes: FakeKubernetes,
    dkron: SharedDkron,
    pub sidecar: TestSidecar,
    pub directory: TempDir,
}

impl Fixture {
    /// Starts the sidecar in a pod that has the job backup enabled, after applying a merge patch to that pod.
    pub async fn start(pod_patch: Value) -> Self {
        Self::start_with_access(pod_patch, true).await
    }

    /// Like [`Self::start`], but the API server may refuse the pod's requests for the Secret.
    pub async fn start_with_access(pod_patch: Value, has_access: bool) -> Self {
        Self::start_with_timing(pod_patch, has_access, &fast_timing()).await
    }

    pub async fn start_with_timing(pod_patch: Value, has_access: bool, timing: &Timing) -> Self {
        let mut pod = server_pod("dkron-0", "10.0.0.1", true);
        pod["metadata"]["annotations"] = json!({"dkron-ha.io/jobs-copy": "secret"});
        json_patch::merge(&mut pod, &pod_patch);
        let kubernetes = FakeKubernetes::start(vec![pod]).await;
        kubernetes.state().backup_secret = Some(json!({"metadata": {"name": "dkron-ha-jobs"}}));
        kubernetes.state().is_secret_forbidden = !has_access;
        let (dkron, port) = serve(FakeDkron::with_jobs("first", make_jobs(20, "billing"))).await;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = test_config(port, port, kubernetes.address, directory.path()).await;
        let sidecar = TestSidecar::with_config(SidecarConfig { timing: *timing, ..config });
        Self { kubernetes, dkron, sidecar, directory }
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
        self.stop_dkron().await;
        *self.dkron() = replacement;
    }

    pub async fn stop_dkron(&self) {
        self.dkron().scheduler = Scheduler::Stopped;
        self.wait_for_status(|status| status.scheduler == SchedulerState::Stopped).await;
        self.dkron().is_follower = true;
        wait_until("the leader label to be reset", || !self.kubernetes.is_labelled_leader("dkron-0")).await;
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

    pub async fn wait_for_several_polls(&self) {
        wait_for_more_polls(SEVERAL_POLLS, || self.dkron().poll_count).await;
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

    /// Replaces text in the backup's record.
    pub fn edit_record(&self, original: &str, replacement: &str) {
        let mut state = self.kubernetes.state();
        let record = &mut state.backup_secret.as_mut().expect("the backup Secret")["data"]["dkron_record.json"];
        let text =
            String::from_utf8(STANDARD.decode(record.as_str().expect("a record")).expect("base64")).expect("text");
        assert!(text.contains(original), "{text}");
        *record = STANDARD.encode(text.replace(original, replacement)).into();
    }

    pub fn backup_heartbeat(&self) -> Option<BackupHeartbeat> {
        let lease = self.kubernetes.state().applied.get(LEASE_PATH)?["metadata"].clone();
        BackupHeartbeat::from_lease(&serde_json::from_value(lease).expect("metadata"), "dkron")
    }

    pub fn is_marked_outdated(&self) -> bool {
        let state = self.kubernetes.state();
        let mut marks =
            state.applied.values().map(|it| &it["metadata"]["annotations"]["outdated-backup.dkron-ha.io/dkron"]);
        marks.any(|mark| mark.as_str().is_some_and(|id| !id.is_empty()))
    }

    /// Waits until the metric for the alerts shows a problem with this code, or no longer does.
    pub async fn wait_for_problem(&self, code: &str, is_expected: bool) {
        let series = format!("dkron_ha_label_jobs_copy_problem{{code=\"{code}\"}} 1");
        let is_met = async || get(self.sidecar.port, "/metrics").await.body.contains(&series) == is_expected;
        assert!(poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, is_met).await, "{series} is not {is_expected}");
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
