//! A mock API server with one dkron cluster.

use std::collections::BTreeMap;
use std::env;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use dkron_ha::job_definitions::list::JobListBuilder;
use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use test_support::job_api::{Job, JobApi, complete_execution, complete_job};
use tokio::net::TcpListener;

use crate::objects::{Objects, failure};

#[derive(Debug)]
pub struct Output {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

pub struct Api {
    kubeconfig: NamedTempFile,
}

impl Api {
    pub async fn serve(router: Router) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let server = format!("http://{}", listener.local_addr().expect("an address"));
        tokio::spawn(axum::serve(listener, router).into_future());
        let kubeconfig = NamedTempFile::new().expect("a file");
        let config = json!({
            "current-context": "test", "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": server}}],
        });
        std::fs::write(&kubeconfig, config.to_string()).expect("a kubeconfig");
        Self { kubeconfig }
    }

    /// Runs `dkron-ha jobs`. `DKRON_HA_PROGRAM` names another build of the program.
    pub async fn run(&self, arguments: &[&str], input: impl AsRef<[u8]>) -> Output {
        self.run_with_output(arguments, input, Stdio::piped()).await
    }

    async fn run_with_output(&self, arguments: &[&str], input: impl AsRef<[u8]>, stdout: Stdio) -> Output {
        let mut stdin = NamedTempFile::new().expect("a file");
        stdin.write_all(input.as_ref()).expect("a written file");
        let mut command =
            Command::new(env::var_os("DKRON_HA_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_dkron-ha").into()));
        command.arg("jobs").args(arguments).env("KUBECONFIG", self.kubeconfig.path());
        command.stdin(Stdio::from(stdin.reopen().expect("a file"))).stdout(stdout);
        let output = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic").expect("an output");
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
        Output { code: output.status.code().expect("an exit code"), stdout, stderr }
    }
}

#[derive(Default)]
pub struct State {
    pub api: JobApi,
    pub requests: usize,
    /// The number of requests that have saved or deleted jobs.
    pub writes: usize,
    /// All further writes fail once there have been this many.
    pub write_limit: Option<usize>,
    /// The scheduler is stopped once there have been this many writes.
    pub scheduler_stops_at: Option<usize>,
    /// How many writes there had been when the sidecar was last told to read the jobs.
    pub reported_writes: usize,
    /// The number of saves that dkron confirms and then undoes.
    pub undone_saves: usize,
    /// Whether each attempt of a run succeeds. Each read of the executions shows one more.
    pub attempts: Vec<bool>,
    shown_attempts: Option<usize>,
    /// The last request to the sidecar.
    pub request: Value,
    /// How often the sidecar is unavailable once it has a request, as it is after its server has stepped down.
    pub unavailable_replies: usize,
    pub objects: Objects,
    pub refuses_secrets: bool,
    /// The jobs of the backup, unless it is the same as the cluster's.
    pub backup: Option<BTreeMap<String, Job>>,
    /// Whether the sidecar has yet to restore the backup.
    pub is_restore_pending: bool,
    /// Whether the sidecar can no longer save the backup.
    pub is_backup_failing: bool,
    /// dkron rejects a job that has this text, although it is valid.
    pub rejected_text: Option<String>,
    /// The job of a run in progress.
    pub running: Option<&'static str>,
}

impl State {
    pub fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Response {
        self.requests += 1;
        if let Some(response) = self.objects.handle(method, path, body) {
            return response;
        }
        let labels =
            json!({"dkron-ha.io/server-of": "dkron", "dkron-ha.io/leader": "true", "dkron-ha.io/injected": "true"});
        let path = path.split_once("/proxy").map_or(path, |(_, rest)| rest);
        let json = match (method.as_str(), path.rsplit('/').next().unwrap_or_default()) {
            (_, "version") => json!({"major": "1", "minor": "34", "gitVersion": "v1.34.0"}),
            (_, "pods") => json!({"metadata": {}, "items": [{"metadata": {"name": "dkron-0", "labels": labels}}]}),
            (_, "statefulsets") => json!({"metadata": {}, "items": []}),
            ("PATCH", "dkron-0") => self.annotate(body),
            (_, "dkron-ha-jobs") if self.refuses_secrets => return StatusCode::FORBIDDEN.into_response(),
            (_, "dkron-ha-jobs") => json!({"metadata": {}, "data": {"dkron_latest.json.gz": self.read_backup()}}),
            (_, "isleader") => Value::Null,
            (_, "jobs-changed") => return self.note_changed_jobs(),
            (_, "jobs-status") => return self.sidecar_status(),
            (_, "vars") => return self.scheduler_status(),
            (_, "v1") => json!({"tags": {}}),
            (_, "members") => json!([]),
            (_, "busy") if self.running.is_some() => {
                json!([complete_execution(
                    &json!({"job_name": self.running, "node_name": "a", "started_at": Timestamp::now()})
                )])
            }
            (_, "busy") => json!(
                self.executions()
                    .last()
                    .filter(|_| self.shown_attempts < Some(self.attempts.len()))
                    .into_iter()
                    .collect::<Vec<_>>()
            ),
            (_, "run") => json!(self.shown_attempts.insert(0)),
            (_, "executions") => {
                self.shown_attempts = self.shown_attempts.map(|count| count + 1);
                json!(self.executions())
            }
            ("GET", "jobs") => self.api.jobs.values().map(|job| complete_job(&json!(job))).collect(),
            ("GET", name) if self.api.jobs.contains_key(name) => complete_job(&json!(self.api.jobs[name])),
            ("GET", _) => return failure(StatusCode::NOT_FOUND),
            _ if self.rejected_text.as_ref().is_some_and(|text| String::from_utf8_lossy(body).contains(text)) => {
                return (StatusCode::BAD_REQUEST, "Job validation failed").into_response();
            }
            _ if self.write_limit == Some(self.writes) => return StatusCode::BAD_GATEWAY.into_response(),
            ("POST", "jobs") if self.undone_saves > 0 => {
                self.undone_saves -= 1;
                json!({})
            }
            _ => {
                self.writes += 1;
                return self.api.handle(method, path, body);
            }
        };
        json.to_string().into_response()
    }

    fn annotate(&mut self, body: &[u8]) -> Value {
        let patch: Value = serde_json::from_slice(body).expect("a patch");
        let request = patch["metadata"]["annotations"].as_object().and_then(|all| all.values().next()?.as_str());
        self.request = request.and_then(|json| serde_json::from_str(json).ok()).unwrap_or(self.request.clone());
        json!({"metadata": {}})
    }

    fn note_changed_jobs(&mut self) -> Response {
        self.reported_writes = self.writes;
        Value::Null.to_string().into_response()
    }

    fn scheduler_status(&self) -> Response {
        let is_running = self.scheduler_stops_at.is_none_or(|writes| self.writes < writes);
        format!("{{\n\"scheduler_started\": {}\n}}", u8::from(is_running)).into_response()
    }

    fn sidecar_status(&mut self) -> Response {
        if !self.request.is_null() && self.unavailable_replies > 0 {
            self.unavailable_replies -= 1;
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        let state = if self.is_restore_pending { "pending" } else { "saved" };
        let backup = if self.is_backup_failing {
            json!({"state": "failed", "error": "the Secret is forbidden", "synced": true})
        } else {
            json!({"state": state, "at": Timestamp::now(), "jobs": 1, "current": true})
        };
        let replies = self.request.get("id").map_or(json!([]), |id| json!([{"id": id, "jobs": []}]));
        let status = json!({"backup": backup, "audit": {"checkedUntil": Timestamp::now(), "replies": replies}});
        status.to_string().into_response()
    }

    fn read_backup(&self) -> ByteString {
        let mut builder = JobListBuilder::new(usize::MAX);
        for job in self.backup.as_ref().unwrap_or(&self.api.jobs).values() {
            builder.add(&to_raw_value(job).expect("JSON")).expect("a job");
        }
        ByteString(builder.finish().expect("a list").compressed)
    }

    fn executions(&self) -> Vec<Value> {
        let describe = |(attempt, success): (u32, &bool)| {
            let time = format!("2026-06-01T09:00:0{attempt}Z");
            complete_execution(&json!({
                "job_name": "bill", "node_name": "a", "attempt": attempt, "success": success,
                "started_at": time, "finished_at": time, "output": format!("output {attempt}\n"),
            }))
        };
        (1..).zip(&self.attempts).take(self.shown_attempts.unwrap_or(0)).map(describe).collect()
    }
}

pub struct Cluster {
    api: Api,
    state: Arc<Mutex<State>>,
}

impl Cluster {
    pub async fn with_jobs(jobs: &Value) -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        let router = Router::new().fallback(async move |method: Method, uri: Uri, body: Bytes| {
            shared.lock().expect("an unpoisoned lock").handle(&method, uri.path(), &body)
        });
        let cluster = Self { api: Api::serve(router).await, state };
        for job in jobs.as_array().expect("a list") {
            assert!(cluster.state().api.save(serde_json::from_value(job.clone()).expect("a job")));
        }
        cluster
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("an unpoisoned lock")
    }

    pub async fn run(&self, arguments: &[&str], input: impl AsRef<[u8]>) -> Output {
        self.api.run(arguments, input).await
    }

    /// Runs a command whose standard output has no reader, as after `| head` has exited.
    pub async fn run_with_closed_output(&self, arguments: &[&str], input: impl AsRef<[u8]>) -> Output {
        let (_, writer) = std::io::pipe().expect("a pipe");
        self.api.run_with_output(arguments, input, writer.into()).await
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub async fn ok(&self, arguments: &[&str], input: impl AsRef<[u8]>) -> String {
        let output = self.run(arguments, input).await;
        assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
        output.stdout
    }

    /// Runs a command that must exit with 1, and returns its standard error.
    pub async fn fails(&self, arguments: &[&str], input: impl AsRef<[u8]>) -> String {
        let output = self.run(arguments, input).await;
        assert_eq!(output.code, 1, "{arguments:?}: {output:?}");
        output.stderr
    }

    pub async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        let wait = async {
            while !condition(&self.state()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), wait).await.expect("the condition to hold");
    }

    /// The names of the jobs. A disabled one has a minus sign.
    pub fn summary(&self) -> String {
        let state = self.state();
        let names = state.api.jobs.values().map(|job| format!("{}{}", if job.disabled { "-" } else { "" }, job.name));
        names.collect::<Vec<_>>().join(" ")
    }
}

/// A valid job, with `fields` merged into it.
pub fn job(name: &str, fields: &Value) -> Value {
    let mut job =
        json!({"name": name, "schedule": "@daily", "executor": "shell", "executor_config": {"command": "true"}});
    json_patch::merge(&mut job, fields);
    job
}

/// A file of valid jobs with these names.
pub fn file_of(names: &[&str]) -> String {
    names.iter().map(|name| job(name, &json!({}))).collect::<Value>().to_string()
}

pub const APPLY: [&str; 3] = ["apply", "-f", "-"];
pub const PRUNE: [&str; 5] = ["apply", "-f", "-", "--prune", "--yes"];
pub const DIFF: [&str; 4] = ["diff", "-f", "-", "--prune"];
