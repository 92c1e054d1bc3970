//! A fake of the routes of dkron and the wrapper that the leader's sidecar uses to back up and monitor jobs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use dkron_ha::common::protocol::run_log::LogLine;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::job_api::{Job, JobApi, complete_execution, complete_job};

use crate::net::{free_port, listen_on_loopback};

#[derive(Clone, Copy)]
pub enum Scheduler {
    Started,
    Stopped,
    /// dkron does not serve `/debug/vars`.
    Unknown,
}

/// The state of a fake that serves both dkron's API and the wrapper's on one port.
#[expect(clippy::struct_excessive_bools, reason = "independent switches")]
pub struct FakeDkron {
    pub cluster_id: String,
    pub version: &'static str,
    /// A port on which nothing listens.
    pub rpc_port: u16,
    pub scheduler: Scheduler,
    pub is_follower: bool,
    pub api: JobApi,
    /// Creating a job fails with HTTP 500 once this many jobs exist.
    pub job_limit: Option<usize>,
    /// The number of jobs that were created through the API.
    pub created_count: usize,
    /// The number of requests that created or replaced a job, and left it enabled.
    pub enabled_count: usize,
    /// The executions of every job that is not in `started`.
    pub executions: Value,
    /// The executions that a server is waiting for.
    pub busy: Vec<Value>,
    /// The jobs that were started through the API. Each has an execution of its own from then on.
    pub started: Vec<String>,
    /// The job processes that the wrapper reports, or `None` if it does not answer.
    pub processes: Option<Value>,
    /// The sockets of runs that the wrapper reports.
    pub sockets: Value,
    /// The wrapper's record of dkron's log, or `None` if it has none.
    pub run_log: Option<Vec<LogLine>>,
    /// A JSON key that has another name in every response, as it might in a new dkron.
    pub renamed_field: Option<&'static str>,
    pub is_job_list_failing: bool,
    /// The paths that are answered with 500.
    pub failing_paths: Vec<&'static str>,
    /// The polls of the sidecar get no usable answer, although the scheduler may be running.
    pub are_polls_failing: bool,
    pub is_api_on_loopback: bool,
    /// The number of requests for the role.
    pub poll_count: usize,
}

impl FakeDkron {
    /// A leader whose scheduler has started.
    pub fn with_jobs(cluster_id: &str, jobs: BTreeMap<String, Job>) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            version: "4.2.1",
            rpc_port: free_port(),
            scheduler: Scheduler::Started,
            is_follower: false,
            api: JobApi { jobs, ..JobApi::default() },
            job_limit: None,
            created_count: 0,
            enabled_count: 0,
            executions: json!([]),
            busy: Vec::new(),
            started: Vec::new(),
            processes: Some(json!([])),
            sockets: json!([]),
            run_log: None,
            renamed_field: None,
            is_job_list_failing: false,
            failing_paths: Vec::new(),
            are_polls_failing: false,
            is_api_on_loopback: false,
            poll_count: 0,
        }
    }

    pub fn empty(cluster_id: &str) -> Self {
        Self::with_jobs(cluster_id, BTreeMap::new())
    }

    pub fn job(&mut self, name: &str) -> &mut Job {
        self.api.jobs.get_mut(name).expect("an existing job")
    }

    fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Response {
        self.poll_count += usize::from(path == "/v1/isleader");
        let tags = json!({"version": self.version, "rpc_addr": format!("127.0.0.1:{}", self.rpc_port)});
        let now = Timestamp::now().as_millisecond();
        let json = match path.split('/').skip(1).collect::<Vec<_>>()[..] {
            _ if self.failing_paths.contains(&path) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
            ["v1"] => json!({"tags": tags}),
            ["v1", "isleader"] | ["debug", "vars"] if self.are_polls_failing => {
                return StatusCode::GATEWAY_TIMEOUT.into_response();
            }
            ["debug", "vars"] => return self.debug_vars(),
            ["v1", "isleader"] if !self.is_follower => Value::Null,
            ["v1", "members"] => json!([{"Name": "dkron-0", "Addr": "127.0.0.1", "Status": 1, "Tags": tags}]),
            ["v1", "busy"] => self.busy.iter().map(complete_execution).collect(),
            ["v1", "jobs"] if method == Method::POST => return self.save_job(path, body),
            ["v1", "jobs"] if self.is_job_list_failing => return StatusCode::BAD_GATEWAY.into_response(),
            ["v1", "jobs"] => self.api.jobs.values().map(|job| complete_job(&json!(job))).collect(),
            ["v1", "jobs", job] if self.api.jobs.contains_key(job) => complete_job(&json!(self.job(job))),
            ["v1", "jobs", job, "run"] => {
                self.started.push(job.into());
                Value::Null
            }
            ["v1", "jobs", job, "executions"] if self.started.iter().any(|started| started == job) => {
                json!([complete_execution(&json!({"node_name": "dkron-0", "group": (now + 1) * 1_000_000}))])
            }
            ["v1", "jobs", job, "executions"] => {
                let all = self.executions.as_array().into_iter().flatten();
                all.filter(|execution| execution["job_name"] == job).map(complete_execution).collect()
            }
            // The remaining routes are the wrapper's.
            ["v1", "state"] => json!({
                "namespace": "jobs", "cluster": "dkron", "pod": "dkron-0", "formed": true,
                "owner": {"namespace": "jobs", "cluster": "dkron", "setUid": "set-1", "founding": self.cluster_id},
            }),
            ["v1", "run-log"] if self.run_log.is_some() => json!({
                "namespace": "jobs", "node": "dkron-0", "now": now * 1000, "since": 1, "until": now * 1000,
                "lines": self.run_log,
            }),
            ["v1", "diagnosis"] => json!({"settings": {"apiOnLoopback": self.is_api_on_loopback}}),
            ["v1", "trial-run"] => json!({"opensRunSockets": false, "logsReceivedRuns": true}),
            ["v1", "zones", ""] => json!({"file": null}),
            ["v1", "runs", ..] if self.processes.is_some() => json!({
                "namespace": "jobs", "pod": "dkron-0", "node": "dkron-0", "since": 0, "now": now,
                "sockets": self.sockets, "orphanedPlugins": 0, "processes": self.processes,
            }),
            _ => return StatusCode::NOT_FOUND.into_response(),
        };
        json.to_string().into_response()
    }

    fn debug_vars(&self) -> Response {
        match self.scheduler {
            Scheduler::Started => "{\n\"scheduler_started\": 1\n}\n".into_response(),
            Scheduler::Stopped => "{\n\"scheduler_started\": 0\n}\n".into_response(),
            Scheduler::Unknown => StatusCode::NOT_FOUND.into_response(),
        }
    }

    fn save_job(&mut self, path: &str, body: &[u8]) -> Response {
        let job: Job = serde_json::from_slice(body).expect("a JSON job");
        let count_before = self.api.jobs.len();
        if self.job_limit == Some(count_before) {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        }
        if job.other_fields.get("schedule").is_some_and(|schedule| schedule == "invalid") {
            return (StatusCode::BAD_REQUEST, "Job validation failed: can't parse job schedule: invalid")
                .into_response();
        }
        let response = self.api.handle(&Method::POST, path, body);
        self.created_count += self.api.jobs.len() - count_before;
        self.enabled_count += usize::from(!job.disabled);
        response
    }
}

pub type SharedDkron = Arc<Mutex<FakeDkron>>;

/// Starts the fake, and returns its state and its port.
pub async fn serve(dkron: FakeDkron) -> (SharedDkron, u16) {
    let handle = async |State(dkron): State<SharedDkron>, method: Method, uri: Uri, body: Bytes| {
        let response = dkron.lock().expect("an unpoisoned lock").handle(&method, uri.path(), &body);
        let Some(field) = dkron.lock().expect("an unpoisoned lock").renamed_field else { return response };
        let (head, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.expect("a body");
        (head.status, String::from_utf8_lossy(&body).replace(&format!("\"{field}\":"), "\"renamed\":")).into_response()
    };
    let dkron = Arc::new(Mutex::new(dkron));
    let (listener, address) = listen_on_loopback().await;
    let router = Router::new().fallback(handle).with_state(Arc::clone(&dkron));
    tokio::spawn(axum::serve(listener, router).into_future());
    (dkron, address.port())
}

/// Parses jobs in dkron's format, and indexes them by name.
pub fn parse_jobs(jobs: impl IntoIterator<Item = Value>) -> BTreeMap<String, Job> {
    let jobs = jobs.into_iter().map(|job| serde_json::from_value::<Job>(complete_job(&job)).expect("a job"));
    jobs.map(|job| (job.name.clone(), job)).collect()
}

pub fn make_jobs(count: usize, owner: &str) -> BTreeMap<String, Job> {
    parse_jobs((0..count).map(|number| json!({"name": format!("job-{number:04}"), "owner": owner})))
}
