//! An in-memory model of the part of dkron's job API that lists, reads, saves and deletes jobs. It follows dkron 4.1.2.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{Method, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Go's zero time, which dkron returns for a time that is not set.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_field_names, reason = "the fields are named as in dkron")]
pub struct Job {
    pub name: String,
    pub parent_job: String,
    pub dependent_jobs: Option<Vec<String>>,
    pub disabled: bool,
    /// Whether the job deletes itself after its first run.
    pub ephemeral: bool,
    pub metadata: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    pub other_fields: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Default)]
pub struct JobApi {
    pub jobs: BTreeMap<String, Job>,
    /// Up to dkron 4.0.8, a saved job has only the `dependent_jobs` of its request.
    pub replaces_dependents: bool,
}

impl JobApi {
    pub fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Response<Body> {
        let found = |is_found| if is_found { StatusCode::OK } else { StatusCode::NOT_FOUND };
        let (status, json) = match (method.as_str(), path, path.strip_prefix("/v1/jobs/")) {
            ("POST", "/v1/jobs", _) => {
                (found(self.save(serde_json::from_slice(body).expect("a JSON job"))), Value::Null)
            }
            ("POST", "/v1/restore", _) => match parse_upload(body) {
                Some(jobs) => (StatusCode::OK, upload_answer(jobs, |job| self.save(job))),
                None => (StatusCode::BAD_REQUEST, Value::Null),
            },
            ("GET", "/v1/jobs", _) => (StatusCode::OK, json!(self.jobs.values().collect::<Vec<_>>())),
            ("GET", _, Some(name)) => (found(self.jobs.contains_key(name)), json!(self.jobs.get(name))),
            ("DELETE", _, Some(name)) => (found(self.delete(name)), Value::Null),
            _ => panic!("unexpected request: {method} {path}"),
        };
        Response::builder().status(status).body(json.to_string().into()).expect("a valid response")
    }

    /// Creates or replaces a job. Returns `false` if its parent does not exist.
    pub fn save(&mut self, mut job: Job) -> bool {
        if !job.parent_job.is_empty() && !self.jobs.contains_key(&job.parent_job) {
            return false;
        }
        let old = self.jobs.get(&job.name).cloned().unwrap_or_default();
        if !self.replaces_dependents {
            job.dependent_jobs = old.dependent_jobs.clone().or(job.dependent_jobs);
        }
        if old.parent_job != job.parent_job {
            self.remove_from_parent(&old);
            // dkron appends a new child even if the parent already lists it, and then runs it twice.
            if let Some(parent) = self.jobs.get_mut(&job.parent_job) {
                parent.dependent_jobs.get_or_insert_default().push(job.name.clone());
            }
        }
        self.jobs.insert(job.name.clone(), job);
        true
    }

    /// Returns `false` if the job does not exist, or lists dependents.
    pub fn delete(&mut self, name: &str) -> bool {
        let Some(job) = self.jobs.get(name).filter(|job| job.dependent_jobs.is_none()).cloned() else { return false };
        self.jobs.remove(name);
        self.remove_from_parent(&job);
        true
    }

    fn remove_from_parent(&mut self, job: &Job) {
        if let Some(parent) = self.jobs.get_mut(&job.parent_job) {
            parent.dependent_jobs.take_if(|children| {
                children.retain(|child| *child != job.name);
                children.is_empty()
            });
        }
    }
}

/// Reads the form of `POST /v1/restore`. Returns `None` if the parent of a job is not in it.
pub fn parse_upload(form: &[u8]) -> Option<Vec<Job>> {
    let form = std::str::from_utf8(form).expect("text");
    let file = form.split_once("\r\n\r\n").and_then(|(_, rest)| rest.rsplit_once("\r\n--")).expect("a form").0;
    let jobs: Vec<Job> = serde_json::from_str(file).expect("a list of jobs");
    let has_parent = |job: &Job| job.parent_job.is_empty() || jobs.iter().any(|other| other.name == job.parent_job);
    jobs.iter().all(has_parent).then_some(jobs)
}

/// Passes each job to `save`, and returns the body of the answer to `POST /v1/restore`.
pub fn upload_answer(jobs: Vec<Job>, mut save: impl FnMut(Job) -> bool) -> Value {
    let describe = |job: Job| format!("{1} create {0}", job.name.clone(), if save(job) { "success" } else { "fail" });
    json!(jobs.into_iter().map(describe).collect::<Value>().to_string())
}

/// Adds the fields that dkron has in every job that it returns.
pub fn complete_job(job: &Value) -> Value {
    let empty = json!({
        "schedule": "", "timezone": "", "disabled": false, "ephemeral": false, "parent_job": "", "concurrency": "allow",
        "executor": "", "retries": 0, "success_count": 0, "error_count": 0, "status": "", "dependent_jobs": null,
        "tags": null, "metadata": null, "last_success": null, "last_error": null, "expires_at": null, "next": ZERO_TIME,
    });
    overwrite(empty, job)
}

/// Adds the fields that dkron has in every execution that it returns.
pub fn complete_execution(execution: &Value) -> Value {
    let empty = json!({
        "job_name": "", "started_at": ZERO_TIME, "finished_at": ZERO_TIME, "group": 0, "attempt": 1, "success": false,
    });
    overwrite(empty, execution)
}

fn overwrite(mut object: Value, fields: &Value) -> Value {
    for (name, value) in fields.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}
