//! An execution, which is one run of a job on one node, and its JSON representations in dkron's HTTP API.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::time::{self, UnixNanos};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Execution {
    pub job_name: String,
    /// When the execution started, or 0 if it has not started.
    pub started_at: UnixNanos,
    /// When the execution finished, or 0 if it has not finished. A running retry has the value of the attempt before it.
    pub finished_at: UnixNanos,
    pub success: bool,
    pub output: String,
    pub node_name: String,
    /// When the job was dispatched. Executions that were dispatched to several nodes together share this value.
    pub group: UnixNanos,
    /// 1, or more for a retry.
    pub attempt: u32,
}

impl Execution {
    /// Creates an execution that has not started, in a new group.
    pub fn new(job_name: &str) -> Self {
        Self { job_name: job_name.to_owned(), group: time::now(), attempt: 1, ..Self::default() }
    }

    pub fn id(&self) -> String {
        format!("{}-{}", self.started_at, self.node_name)
    }

    pub fn is_finished(&self) -> bool {
        self.finished_at != 0
    }

    /// How long the leader sleeps before it starts this attempt. `started_at` is still that of the previous one.
    pub fn backoff(&self) -> Duration {
        let half_seconds = time::now().saturating_sub(self.started_at) / (time::NANOS_PER_SECOND / 2);
        half_seconds.checked_ilog2().map_or(Duration::ZERO, |log| Duration::from_millis(500) * (log + self.attempt))
    }

    /// The execution as `/v1/busy` lists it.
    pub fn to_json(&self) -> Value {
        let mut json = json!({
            "id": self.id(),
            "job_name": self.job_name,
            "started_at": time::format_rfc3339(self.started_at),
            "finished_at": time::format_rfc3339(self.finished_at),
            "success": self.success,
        });
        if !self.output.is_empty() {
            json["output"] = self.output.as_str().into();
        }
        if !self.node_name.is_empty() {
            json["node_name"] = self.node_name.as_str().into();
        }
        json["group"] = self.group.into();
        json["attempt"] = self.attempt.into();
        json
    }

    /// The execution as `/v1/jobs/{name}/executions` lists it, with at most the last `output_limit` bytes of its
    /// output.
    pub fn to_history_json(&self, output_limit: usize) -> Value {
        let excess = self.output.len().saturating_sub(output_limit);
        let output = String::from_utf8_lossy(&self.output.as_bytes()[excess..]).into_owned();
        let mut json = Self { output, ..self.clone() }.to_json();
        json["output_truncated"] = (excess > 0).into();
        json
    }
}
