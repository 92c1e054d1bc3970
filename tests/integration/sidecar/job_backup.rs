//! The sidecar backs up dkron's jobs to a Secret, and restores them into a new cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::diagnostics;
use dkron_ha::job_backup::{dkron, list};
use dkron_ha::sidecar::DkronApi;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::{get, listen_on_loopback};
use crate::sidecar::{TestSidecar, test_config};
use crate::wait::wait_until;

/// Long enough for the sidecar to read the jobs several times.
const SEVERAL_POLLS: Duration = Duration::from_millis(600);

/// The state of a fake that serves both dkron's API and the wrapper's on one port.
#[derive(Default)]
struct FakeDkron {
    cluster_id: &'static str,
    is_follower: bool,
    jobs: BTreeMap<String, Value>,
    /// Creating a job fails with HTTP 500 once this many jobs exist.
    job_limit: Option<usize>,
    /// The number of jobs that were created through the API.
    created_count: usize,
    /// How many jobs disappear from the start of the list each time that a page is read.
    deletions_per_page: usize,
}

impl FakeDkron {
    fn empty(cluster_id: &'static str) -> Self {
        Self { cluster_id, ..Self::default() }
    }
}

type SharedDkron = Arc<Mutex<FakeDkron>>;

async fn handle_request(
    State(dkron): State<SharedDkron>,
    method: Method,
    uri: Uri,
    body: String,
) -> (StatusCode, String) {
    let mut dkron = dkron.lock().expect("an unpoisoned lock");
    let (status, response) = match uri.path() {
        "/v1/isleader" if !dkron.is_follower => (StatusCode::OK, Value::Null),
        // The scheduler never starts, so only the backup reads the jobs.
        "/debug/vars" => return (StatusCode::OK, "{\n\"scheduler_started\": 0\n}\n".into()),
        "/v1/state" => {
            let owner =
                json!({"namespace": "jobs", "cluster": "dkron", "setUid": "set-1", "founding": dkron.cluster_id});
            (StatusCode::OK, json!({"namespace": "jobs", "pod": "dkron-0", "formed": true, "owner": owner}))
        }
        "/v1/jobs" if method == Method::GET => {
            let query = uri.query().expect("a query with the page's bounds");
            let bounds: Vec<usize> = query.split(['=', '&']).flat_map(str::parse).collect();
            let [start, end] = bounds[..] else { panic!("expected `_start` and `_end`: {query}") };
            let page = dkron.jobs.values().take(end).skip(start).cloned().collect();
            for _ in 0..dkron.deletions_per_page {
                dkron.jobs.pop_first();
            }
            (StatusCode::OK, page)
        }
        "/v1/jobs" if dkron.job_limit == Some(dkron.jobs.len()) => (StatusCode::INTERNAL_SERVER_ERROR, Value::Null),
        "/v1/jobs" if body.contains("invalid") => (StatusCode::BAD_REQUEST, Value::Null),
        "/v1/jobs" => {
            let job: Value = serde_json::from_str(&body).expect("a JSON job");
            dkron.jobs.insert(job["name"].as_str().expect("a job name").into(), job);
            dkron.created_count += 1;
            (StatusCode::CREATED, Value::Null)
        }
        _ => (StatusCode::NOT_FOUND, Value::Null),
    };
    (status, response.to_string())
}

/// Starts the fake, and returns its state and its port.
async fn serve(dkron: FakeDkron) -> (SharedDkron, u16) {
    let dkron = Arc::new(Mutex::new(dkron));
    let (listener, address) = listen_on_loopback().await;
    let router = Router::new().fallback(handle_request).with_state(Arc::clone(&dkron));
    tokio::spawn(axum::serve(listener, router).into_future());
    (dkron, address.port())
}

fn make_jobs(count: usize, owner: &str) -> BTreeMap<String, Value> {
    let names = (0..count).map(|number| format!("job-{number:04}"));
    names.map(|name| (name.clone(), json!({"name": name, "owner": owner, "dependent_jobs": null}))).collect()
}

/// A sidecar next to a fake dkron that is the leader and starts with 20 jobs.
struct Fixture {
    kubernetes: FakeKubernetes,
    dkron: SharedDkron,
    sidecar: TestSidecar,
    _directory: TempDir,
}

impl Fixture {
    /// Starts the sidecar in a pod that has the job backup enabled, after applying a merge patch to that pod.
    async fn start(pod_patch: Value) -> Self {
        let mut pod = server_pod("dkron-0", "10.0.0.1", true);
        pod["metadata"]["annotations"] = json!({"dkron-ha.io/jobs-copy": "secret"});
        json_patch::merge(&mut pod, &pod_patch);
        let kubernetes = FakeKubernetes::start(vec![pod]).await;
        kubernetes.state().backup_secret = Some(json!({"metadata": {"name": "dkron-ha-jobs"}}));
        let (dkron, port) = serve(FakeDkron { jobs: make_jobs(20, "billing"), ..FakeDkron::empty("first") }).await;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let sidecar = TestSidecar::with_config(test_config(port, port, kubernetes.address, directory.path()).await);
        Self { kubernetes, dkron, sidecar, _directory: directory }
    }

    /// Starts the sidecar, and waits for its first backup.
    async fn with_backup() -> Self {
        let fixture = Self::start(json!({})).await;
        fixture.wait_for_backup(20).await;
        fixture
    }

    fn dkron(&self) -> MutexGuard<'_, FakeDkron> {
        self.dkron.lock().expect("an unpoisoned lock")
    }

    /// Replaces dkron's state. As in a real cluster, there is no leader in between.
    async fn replace_dkron(&self, replacement: FakeDkron) {
        self.dkron().is_follower = true;
        wait_until("the leader label to be reset", || !self.kubernetes.is_labelled_leader("dkron-0")).await;
        *self.dkron() = replacement;
    }

    fn secret_data(&self) -> Value {
        self.kubernetes.state().backup_secret.as_ref().expect("the backup Secret")["data"].clone()
    }

    /// Returns the number of jobs in one of the job lists of the backup Secret, if that list exists. `version` names
    /// the list, such as `latest` for the last backup, or `kept` for jobs that are retained for a manual restore.
    fn backup_job_count(&self, version: &str) -> Option<usize> {
        let data = self.secret_data();
        let compressed = STANDARD.decode(data[format!("dkron_{version}.json.gz")].as_str()?).expect("valid base64");
        let json = list::decompress(&compressed, list::MAX_JSON_BYTES).expect("valid gzip");
        Some(serde_json::from_slice::<Vec<Value>>(&json).expect("a JSON array").len())
    }

    async fn wait_for_backup(&self, job_count: usize) {
        let description = format!("a backup of {job_count} jobs");
        wait_until(&description, || self.backup_job_count("latest") == Some(job_count)).await;
    }

    /// Waits for an Event on the StatefulSet that has this reason, and whose note contains `text`.
    async fn wait_for_event(&self, reason: &str, text: &str) {
        let is_match = |event: &Value| {
            let has_text = event["note"].as_str().is_some_and(|note| note.contains(text));
            has_text && event["reason"] == reason && event["regarding"]["kind"] == "StatefulSet"
        };
        let description = format!("the Event {reason} with {text:?}");
        wait_until(&description, || self.kubernetes.state().events.iter().any(is_match)).await;
    }
}

#[tokio::test]
async fn restores_jobs_into_a_new_cluster_but_not_after_they_were_deleted() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    // The "20" at the end of the expected text is the start of the year in the backup's timestamp.
    fixture.wait_for_event("JobsRestored", "restored 20 jobs from the backup taken at 20").await;
    assert_eq!(fixture.dkron().jobs, make_jobs(20, "billing"));

    fixture.dkron().jobs.clear();
    fixture.wait_for_backup(0).await;
    fixture.replace_dkron(FakeDkron::empty("third")).await;
    sleep(SEVERAL_POLLS).await;
    assert_eq!(fixture.dkron().created_count, 0);
    assert_eq!(fixture.backup_job_count("kept"), Some(20));
}

#[tokio::test]
async fn job_runs_do_not_trigger_a_backup() {
    let fixture = Fixture::with_backup().await;
    let data_before = fixture.secret_data();
    fixture.dkron().jobs.values_mut().for_each(|job| job["success_count"] = json!(1));
    sleep(SEVERAL_POLLS).await;
    assert_eq!(fixture.secret_data(), data_before);
}

#[tokio::test]
async fn next_leader_resumes_a_failed_restore() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron { job_limit: Some(7), ..FakeDkron::empty("second") }).await;
    fixture.wait_for_event("JobsCopyFailed", "POST /v1/jobs returned 500").await;
    assert_eq!(fixture.backup_job_count("latest"), Some(20));

    let restored_so_far = fixture.dkron().jobs.clone();
    fixture.replace_dkron(FakeDkron { jobs: restored_so_far, ..FakeDkron::empty("second") }).await;
    fixture.wait_for_event("JobsRestored", "restored 20 jobs").await;
    assert_eq!(fixture.dkron().jobs, make_jobs(20, "billing"));
    assert_eq!(fixture.dkron().created_count, 13);
}

#[tokio::test]
async fn does_not_restore_into_an_adopted_cluster_or_one_that_has_jobs() {
    // Jobs must not be restored into an adopted cluster, which is one that dkron bootstrapped without the wrapper. The
    // ID of such a cluster is the StatefulSet's UID, which is `set-1` here.
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron::empty("set-1")).await;
    sleep(SEVERAL_POLLS).await;
    assert_eq!(fixture.dkron().created_count, 0);

    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron { jobs: make_jobs(1, "another"), ..FakeDkron::empty("second") }).await;
    fixture.wait_for_event("JobsNotRestored", "DKHA-405").await;
    sleep(SEVERAL_POLLS).await;
    let metrics = get(fixture.sidecar.port, "/metrics").await.body;
    assert!(metrics.contains("DKHA-405"), "{metrics}");
    assert_eq!(fixture.dkron().created_count, 0);
    assert_eq!(fixture.backup_job_count("kept"), Some(20));
}

#[tokio::test]
async fn restores_the_other_jobs_when_dkron_rejects_one() {
    let fixture = Fixture::with_backup().await;
    fixture.dkron().jobs.insert("a".into(), json!({"name": "a", "schedule": "invalid"}));
    fixture.wait_for_backup(21).await;
    fixture.replace_dkron(FakeDkron::empty("second")).await;
    let only_job_a_rejected = format!("DKHA-406: {}: a;", diagnostics::JOBS_REJECTED.title());
    fixture.wait_for_event("JobsNotRestored", &only_job_a_rejected).await;
    fixture.wait_for_backup(20).await;
    assert_eq!(fixture.backup_job_count("kept"), Some(21));
}

#[tokio::test]
async fn neither_restores_nor_overwrites_a_backup_of_another_cluster_or_format() {
    let cases = [("jobs/", "staging/", "DKHA-401"), (r#""format":1"#, r#""format":2"#, "DKHA-402")];
    for (original, replacement, code) in cases {
        let fixture = Fixture::with_backup().await;
        let mut data = fixture.secret_data();
        let record = data["dkron_record.json"].as_str().expect("the backup's record");
        let record = STANDARD.decode(record).expect("valid base64");
        let edited_record = String::from_utf8_lossy(&record).replace(original, replacement);
        data["dkron_record.json"] = STANDARD.encode(edited_record).into();
        fixture.kubernetes.state().backup_secret.as_mut().expect("the backup Secret")["data"] = data.clone();

        fixture.replace_dkron(FakeDkron::empty("second")).await;
        fixture.wait_for_event("JobsCopyRefused", code).await;
        fixture.dkron().jobs = make_jobs(1, "another");
        sleep(SEVERAL_POLLS).await;
        assert_eq!(fixture.dkron().created_count, 0);
        assert_eq!(fixture.secret_data(), data);
    }
}

#[tokio::test]
async fn keeps_the_last_complete_backup_when_the_secret_is_full() {
    let fixture = Fixture::with_backup().await;
    // Fill nearly all of the backup Secret's 1 MiB with the backup of another dkron cluster, so that a larger job list
    // no longer fits.
    let other_backup = STANDARD.encode(vec![0; (1 << 20) - 1000]);
    fixture.kubernetes.state().backup_secret.as_mut().expect("the backup Secret")["data"]["other_latest.json.gz"] =
        other_backup.into();
    fixture.dkron().jobs = make_jobs(900, "billing");
    fixture.wait_for_event("JobsNotCopied", "DKHA-403").await;
    assert_eq!(fixture.backup_job_count("latest"), Some(20));
    let metrics = get(fixture.sidecar.port, "/metrics").await.body;
    assert!(metrics.contains("dkron_ha_label_jobs_copy_problem{code=\"DKHA-403\"} 1"), "{metrics}");
}

#[tokio::test]
async fn makes_no_backup_if_disabled_or_if_jobs_can_read_the_token() {
    let disabled = Fixture::start(json!({"metadata": {"annotations": null}})).await;
    let mount_in_dkron_container = |token: Value| {
        json!({"spec": {
            "containers": [{"name": "dkron", "volumeMounts": [{"name": "token", "mountPath": "/token"}]}],
            "volumes": [{"name": "token", "projected": {"sources": [{"serviceAccountToken": token}]}}],
        }})
    };
    let exposed = Fixture::start(mount_in_dkron_container(json!({"path": "token"}))).await;
    exposed.wait_for_event("JobsNotCopied", "DKHA-404").await;

    // A ServiceAccount token in the dkron container normally disables the job backup, but not if it is for another
    // audience, because it then gives no access to the API server.
    let other_audience = mount_in_dkron_container(json!({"path": "token", "audience": "a cloud"}));
    Fixture::start(other_audience).await.wait_for_backup(20).await;

    assert_eq!(disabled.secret_data(), Value::Null);
    assert_eq!(exposed.secret_data(), Value::Null);
}

/// Returns how many jobs are read from a dkron that deletes jobs after each page, or `None` if the read fails.
async fn count_read_jobs(jobs: BTreeMap<String, Value>, deletions_per_page: usize) -> Option<usize> {
    let (_, port) = serve(FakeDkron { jobs, deletions_per_page, ..FakeDkron::default() }).await;
    let job_list = dkron::read_jobs(&DkronApi::plain_http(port), list::MAX_JSON_BYTES).await.ok()?;
    Some(job_list.names.len())
}

#[tokio::test]
async fn paging_skips_no_job_despite_large_jobs_or_concurrent_deletions() {
    assert_eq!(count_read_jobs(make_jobs(1000, ""), 0).await, Some(1000));
    assert_eq!(count_read_jobs(make_jobs(2500, ""), 3).await, Some(2500));
    // If too many jobs are deleted between two pages of the job list, reading the list must fail instead of returning
    // an incomplete result.
    assert_eq!(count_read_jobs(make_jobs(2500, ""), 200).await, None);
    assert_eq!(count_read_jobs(make_jobs(25, &"x".repeat(100_000)), 0).await, Some(25));
}
