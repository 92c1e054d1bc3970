//! A fake of the routes of dkron and the wrapper that the job backup uses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use serde_json::{Value, json};

use crate::net::listen_on_loopback;

#[derive(Clone, Copy, Default)]
pub enum Scheduler {
    #[default]
    Started,
    Stopped,
    /// dkron does not serve `/debug/vars`.
    Unknown,
}

/// The state of a fake that serves both dkron's API and the wrapper's on one port.
#[derive(Default)]
pub struct FakeDkron {
    pub cluster_id: String,
    pub scheduler: Scheduler,
    pub is_follower: bool,
    pub jobs: BTreeMap<String, Value>,
    /// Creating a job fails with HTTP 500 once this many jobs exist.
    pub job_limit: Option<usize>,
    /// The number of jobs that were created through the API.
    pub created_count: usize,
    /// The number of requests that created or replaced a job, and left it enabled.
    pub enabled_count: usize,
}

impl FakeDkron {
    pub fn empty(cluster_id: &str) -> Self {
        Self { cluster_id: cluster_id.into(), ..Self::default() }
    }
}

pub type SharedDkron = Arc<Mutex<FakeDkron>>;

async fn handle_request(
    State(dkron): State<SharedDkron>,
    method: Method,
    uri: Uri,
    body: String,
) -> (StatusCode, String) {
    let mut dkron = dkron.lock().expect("an unpoisoned lock");
    let (status, response) = match uri.path() {
        "/v1/isleader" if !dkron.is_follower => (StatusCode::OK, Value::Null),
        "/debug/vars" => match dkron.scheduler {
            Scheduler::Started => return (StatusCode::OK, "{\n\"scheduler_started\": 1\n}\n".into()),
            Scheduler::Stopped => return (StatusCode::OK, "{\n\"scheduler_started\": 0\n}\n".into()),
            Scheduler::Unknown => (StatusCode::NOT_FOUND, Value::Null),
        },
        "/v1/state" => {
            let owner =
                json!({"namespace": "jobs", "cluster": "dkron", "setUid": "set-1", "founding": dkron.cluster_id});
            (StatusCode::OK, json!({"namespace": "jobs", "pod": "dkron-0", "formed": true, "owner": owner}))
        }
        "/v1/jobs" if method == Method::GET => (StatusCode::OK, dkron.jobs.values().cloned().collect()),
        "/v1/jobs" if dkron.job_limit == Some(dkron.jobs.len()) => (StatusCode::INTERNAL_SERVER_ERROR, Value::Null),
        "/v1/jobs" if body.contains("invalid") => (StatusCode::BAD_REQUEST, Value::Null),
        "/v1/jobs" => {
            let job: Value = serde_json::from_str(&body).expect("a JSON job");
            dkron.enabled_count += usize::from(job["disabled"] != true);
            let old = dkron.jobs.insert(job["name"].as_str().expect("a job name").into(), job);
            dkron.created_count += usize::from(old.is_none());
            (StatusCode::CREATED, Value::Null)
        }
        path => match path.strip_prefix("/v1/jobs/").and_then(|name| dkron.jobs.get(name)) {
            Some(job) => (StatusCode::OK, job.clone()),
            None => (StatusCode::NOT_FOUND, Value::Null),
        },
    };
    (status, response.to_string())
}

/// Starts the fake, and returns its state and its port.
pub async fn serve(dkron: FakeDkron) -> (SharedDkron, u16) {
    let dkron = Arc::new(Mutex::new(dkron));
    let (listener, address) = listen_on_loopback().await;
    let router = Router::new().fallback(handle_request).with_state(Arc::clone(&dkron));
    tokio::spawn(axum::serve(listener, router).into_future());
    (dkron, address.port())
}

pub fn make_jobs(count: usize, owner: &str) -> BTreeMap<String, Value> {
    let names = (0..count).map(|number| format!("job-{number:04}"));
    let job = |name| json!({"name": name, "owner": owner, "disabled": false, "metadata": null, "dependent_jobs": null});
    names.map(|name| (name.clone(), job(name))).collect()
}
