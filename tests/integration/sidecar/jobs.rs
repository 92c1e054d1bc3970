//! The copy of jobs, between a played dkron and a played Secret.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::job_backup::{dkron, list};
use dkron_ha::sidecar::DkronApi;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::kubernetes::{Kubernetes, pod};
use crate::neighbours::{Updater, config, free_port};

/// Several readings of the jobs.
const A_WHILE: Duration = Duration::from_millis(600);

/// dkron and its wrapper, at one port.
#[derive(Default)]
struct Dkron {
    id: &'static str,
    follows: bool,
    jobs: BTreeMap<String, Value>,
    /// With so many jobs it takes no more.
    fails_at: Option<usize>,
    /// Jobs that it was given.
    created: usize,
    /// So many are deleted after each page.
    vanish: usize,
}

type Shared = Arc<Mutex<Dkron>>;

async fn answer(State(dkron): State<Shared>, method: Method, uri: Uri, body: String) -> (StatusCode, String) {
    let mut dkron = dkron.lock().expect("no panic while locked");
    let (status, answer) = match uri.path() {
        "/v1/isleader" if !dkron.follows => (200, Value::Null),
        "/v1/state" => {
            let owner = json!({"namespace": "jobs", "cluster": "dkron", "setUid": "set-1", "founding": dkron.id});
            (200, json!({"namespace": "jobs", "pod": "dkron-0", "formed": true, "owner": owner}))
        }
        "/v1/jobs" if method == Method::GET => {
            let ends: Vec<usize> = uri.query().expect("a page").split(['=', '&']).flat_map(str::parse).collect();
            let page = dkron.jobs.values().take(ends[1]).skip(ends[0]).cloned().collect();
            (0..dkron.vanish).for_each(|_| drop(dkron.jobs.pop_first()));
            (200, page)
        }
        "/v1/jobs" if dkron.fails_at == Some(dkron.jobs.len()) => (500, Value::Null),
        "/v1/jobs" if body.contains("invalid") => (400, Value::Null),
        "/v1/jobs" => {
            let job: Value = serde_json::from_str(&body).expect("JSON");
            dkron.jobs.insert(job["name"].as_str().expect("a name").into(), job);
            dkron.created += 1;
            (201, Value::Null)
        }
        _ => (404, Value::Null),
    };
    (StatusCode::from_u16(status).expect("a status"), answer.to_string())
}

async fn serve(dkron: Dkron) -> (Shared, u16) {
    let dkron = Arc::new(Mutex::new(dkron));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(axum::serve(listener, Router::new().fallback(answer).with_state(Arc::clone(&dkron))).into_future());
    (dkron, port)
}

fn jobs(count: usize, owner: &str) -> BTreeMap<String, Value> {
    let names = (0..count).map(|number| format!("job-{number:04}"));
    names.map(|name| (name.clone(), json!({"name": name, "owner": owner, "dependent_jobs": null}))).collect()
}

struct Scene {
    kubernetes: Kubernetes,
    dkron: Shared,
    updater: Updater,
    _directory: TempDir,
}

impl Scene {
    /// The leader of twenty jobs, in a pod that is otherwise than usual by this merge patch.
    async fn start(otherwise: Value) -> Self {
        let mut own = pod("dkron-0", "10.0.0.1", true);
        own["metadata"]["annotations"] = json!({"dkron-ha.io/jobs-copy": "secret"});
        json_patch::merge(&mut own, &otherwise);
        let kubernetes = Kubernetes::start(vec![own]).await;
        kubernetes.world().secret = Some(json!({"metadata": {"name": "dkron-ha-jobs"}}));
        let (dkron, port) = serve(Dkron { id: "first", jobs: jobs(20, "billing"), ..Dkron::default() }).await;
        let directory = tempfile::tempdir().expect("a directory");
        let updater = Updater::with(config(free_port().await, port, port, kubernetes.address, directory.path()));
        Self { kubernetes, dkron, updater, _directory: directory }
    }

    async fn copied() -> Self {
        let scene = Self::start(json!({})).await;
        scene.until_latest(20).await;
        scene
    }

    fn dkron(&self) -> MutexGuard<'_, Dkron> {
        self.dkron.lock().expect("no panic while locked")
    }

    /// As in life, nobody leads between two clusters.
    async fn becomes(&self, other: Dkron) {
        self.dkron().follows = true;
        self.kubernetes.until("no leader", |kubernetes| !kubernetes.leads("dkron-0")).await;
        *self.dkron() = other;
    }

    fn data(&self) -> Value {
        self.kubernetes.world().secret.as_ref().expect("a Secret")["data"].clone()
    }

    /// How many jobs a list has.
    fn holds(&self, version: &str) -> Option<usize> {
        let packed = STANDARD.decode(self.data()[format!("dkron_{version}.json.gz")].as_str()?).expect("base64");
        let list = list::unpack(&packed, list::LONGEST).expect("gzip");
        Some(serde_json::from_slice::<Vec<Value>>(&list).expect("a list").len())
    }

    async fn until_latest(&self, jobs: usize) {
        self.kubernetes.until("a copy", |_| self.holds("latest") == Some(jobs)).await;
    }

    async fn until_told(&self, reason: &str, note: &str) {
        let is_it = |event: &Value| {
            let is_said = event["note"].as_str().is_some_and(|said| said.contains(note));
            is_said && event["reason"] == reason && event["regarding"]["kind"] == "StatefulSet"
        };
        self.kubernetes.until(note, |kubernetes| kubernetes.world().events.iter().any(is_it)).await;
    }
}

fn second() -> Dkron {
    Dkron { id: "second", ..Dkron::default() }
}

#[tokio::test]
async fn jobs_come_back_once_and_not_when_they_were_deleted() {
    let scene = Scene::copied().await;
    scene.becomes(second()).await;
    scene.until_told("JobsRestored", "20 jobs are back, from the copy of 20").await;
    assert_eq!(scene.dkron().jobs, jobs(20, "billing"));
    scene.dkron().jobs.clear();
    scene.until_latest(0).await;
    scene.becomes(Dkron { id: "third", ..Dkron::default() }).await;
    sleep(A_WHILE).await;
    assert_eq!((scene.dkron().created, scene.holds("kept")), (0, Some(20)));
}

#[tokio::test]
async fn runs_of_jobs_are_no_change() {
    let scene = Scene::copied().await;
    let before = scene.data();
    scene.dkron().jobs.values_mut().for_each(|job| job["success_count"] = json!(1));
    sleep(A_WHILE).await;
    assert_eq!(scene.data(), before);
}

#[tokio::test]
async fn the_next_leader_goes_on_where_a_restore_has_failed() {
    let scene = Scene::copied().await;
    scene.becomes(Dkron { fails_at: Some(7), ..second() }).await;
    scene.until_told("JobsCopyFailed", "POST /v1/jobs is answered 500").await;
    assert_eq!(scene.holds("latest"), Some(20));
    let half = scene.dkron().jobs.clone();
    scene.becomes(Dkron { jobs: half, ..second() }).await;
    scene.until_told("JobsRestored", "20 jobs are back").await;
    assert_eq!(scene.dkron().jobs, jobs(20, "billing"));
    assert_eq!(scene.dkron().created, 13);
}

#[tokio::test]
async fn a_cluster_with_jobs_and_an_adopted_one_get_none() {
    let scene = Scene::copied().await;
    scene.becomes(Dkron { id: "set-1", ..Dkron::default() }).await;
    sleep(A_WHILE).await;
    assert_eq!(scene.dkron().created, 0);
    let scene = Scene::copied().await;
    scene.becomes(Dkron { jobs: jobs(1, "another"), ..second() }).await;
    scene.until_told("JobsNotRestored", "DKHA-405").await;
    sleep(A_WHILE).await;
    let (_, metrics) = crate::health::get(scene.updater.port, "/metrics").await;
    assert!(metrics.contains("DKHA-405"), "{metrics}");
    assert_eq!((scene.dkron().created, scene.holds("kept")), (0, Some(20)));
}

#[tokio::test]
async fn a_job_that_dkron_refuses_holds_no_other_up() {
    let scene = Scene::copied().await;
    scene.dkron().jobs.insert("a".into(), json!({"name": "a", "schedule": "invalid"}));
    scene.until_latest(21).await;
    scene.becomes(second()).await;
    scene.until_told("JobsNotRestored", "DKHA-406: dkron did not take these jobs back: a;").await;
    scene.until_latest(20).await;
    assert_eq!(scene.holds("kept"), Some(21));
}

#[tokio::test]
async fn a_copy_of_another_cluster_or_format_is_neither_used_nor_overwritten() {
    for (own, other, code) in [("jobs/", "staging/", "DKHA-401"), (r#""format":1"#, r#""format":2"#, "DKHA-402")] {
        let scene = Scene::copied().await;
        let mut data = scene.data();
        let record = STANDARD.decode(data["dkron_record.json"].as_str().expect("a record")).expect("base64");
        data["dkron_record.json"] = STANDARD.encode(String::from_utf8_lossy(&record).replace(own, other)).into();
        scene.kubernetes.world().secret.as_mut().expect("a Secret")["data"] = data.clone();
        scene.becomes(second()).await;
        scene.until_told("JobsCopyRefused", code).await;
        scene.dkron().jobs = jobs(1, "another");
        sleep(A_WHILE).await;
        assert_eq!((scene.dkron().created, scene.data()), (0, data));
    }
}

#[tokio::test]
async fn without_room_the_last_whole_copy_stays() {
    let scene = Scene::copied().await;
    let full = STANDARD.encode(vec![0; (1 << 20) - 1000]);
    scene.kubernetes.world().secret.as_mut().expect("a Secret")["data"]["other_latest.json.gz"] = full.into();
    scene.dkron().jobs = jobs(900, "billing");
    scene.until_told("JobsNotCopied", "DKHA-403").await;
    assert_eq!(scene.holds("latest"), Some(20));
    let (_, metrics) = crate::health::get(scene.updater.port, "/metrics").await;
    assert!(metrics.contains("dkron_ha_label_jobs_copy_problem{code=\"DKHA-403\"} 1"), "{metrics}");
}

#[tokio::test]
async fn no_copy_where_none_is_wanted_or_jobs_have_the_token() {
    let unwanted = Scene::start(json!({"metadata": {"annotations": null}})).await;
    let with = |token: Value| {
        json!({"spec": {
            "containers": [{"name": "dkron", "volumeMounts": [{"name": "token", "mountPath": "/token"}]}],
            "volumes": [{"name": "token", "projected": {"sources": [{"serviceAccountToken": token}]}}],
        }})
    };
    let exposed = Scene::start(with(json!({"path": "token"}))).await;
    exposed.until_told("JobsNotCopied", "DKHA-404").await;
    Scene::start(with(json!({"path": "token", "audience": "a cloud"}))).await.until_latest(20).await;
    assert_eq!((unwanted.data(), exposed.data()), (Value::Null, Value::Null));
}

#[tokio::test]
async fn pages_lose_no_job_whatever_their_size_and_whoever_deletes() {
    let long = "x".repeat(100_000);
    for (count, owner, vanish, read) in
        [(1000, "", 0, Some(1000)), (2500, "", 3, Some(2500)), (2500, "", 200, None), (25, &*long, 0, Some(25))]
    {
        let (_, port) = serve(Dkron { jobs: jobs(count, owner), vanish, ..Dkron::default() }).await;
        let list = dkron::read(&DkronApi::plain(port), list::LONGEST).await;
        assert_eq!(list.ok().map(|list| list.names.len()), read);
    }
}
