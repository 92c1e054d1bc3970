//! An in-memory model of the part of dkron's job API that lists, reads and saves jobs. It follows dkron 4.1.2.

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
}

impl JobApi {
    pub fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Response<Body> {
        let (status, json) = if method == Method::POST {
            assert_eq!(path, "/v1/jobs");
            let is_saved = self.save(serde_json::from_slice(body).expect("a JSON job"));
            (if is_saved { StatusCode::CREATED } else { StatusCode::NOT_FOUND }, Value::Null)
        } else if let Some(name) = path.strip_prefix("/v1/jobs/") {
            self.jobs.get(name).map_or((StatusCode::NOT_FOUND, Value::Null), |job| (StatusCode::OK, json!(job)))
        } else {
            assert_eq!(path, "/v1/jobs");
            (StatusCode::OK, json!(self.jobs.values().collect::<Vec<_>>()))
        };
        Response::builder().status(status).body(json.to_string().into()).expect("a valid response")
    }

    /// Creates or replaces a job. Returns `false` if its parent does not exist.
    pub fn save(&mut self, mut job: Job) -> bool {
        if !job.parent_job.is_empty() && !self.jobs.contains_key(&job.parent_job) {
            return false;
        }
        if let Some(old) = self.jobs.get(&job.name) {
            assert_eq!(old.parent_job, job.parent_job, "the model cannot move a job to another parent");
            job.dependent_jobs = old.dependent_jobs.clone().or(job.dependent_jobs);
        } else if let Some(parent) = self.jobs.get_mut(&job.parent_job) {
            // dkron appends a new child even if the parent already lists it, and then runs it twice.
            parent.dependent_jobs.get_or_insert_default().push(job.name.clone());
        }
        self.jobs.insert(job.name.clone(), job);
        true
    }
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
