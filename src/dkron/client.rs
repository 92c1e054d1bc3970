//! The calls of dkron's HTTP API, as methods of [`Dkron`].
//!
//! [`Dkron`] builds the requests, applies the timeouts and parses the answers. A [`DkronTransport`] only carries them,
//! so the sidecar and the CLI share these calls. Lists are parsed one item at a time as they arrive, because one can
//! have many megabytes.

use std::fmt::Display;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use futures_util::StreamExt as _;
use hyper::{Method, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::types::{Execution, ExecutionWithOutput, GIVEN_UP_BYTES, Job, Member, Nodes, Tags};
use super::{DkronError, if_found};
use crate::common::json_array::{ArrayError, JsonArray, MAX_ITEM_BYTES};
use crate::common::text::excerpt;

const JOBS_PATH: &str = "/v1/jobs";
const UPLOAD_PATH: &str = "/v1/restore";

/// No line of JSON can begin with two dashes, so this cannot occur in an upload.
const BOUNDARY: &str = "dkron-ha-jobs";

/// The timeout of one request. It matches the time that dkron itself waits for Raft.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for reading a list. The sidecar compresses the jobs while they arrive, with a tenth of a CPU.
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

const MAX_REASON_BYTES: usize = 300;

/// A part of the answer to a job that is over the size limit.
pub const TOO_LARGE: &str = "larger than max";

/// Part of dkron's answer to a save after `POST /v1/pause`.
const SUBMISSIONS_PAUSED: &str = "submissions are currently paused";

const ESCAPED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// Sends requests to dkron's HTTP API. The sidecar connects directly, and the CLI through the API server's pod proxy.
pub trait DkronTransport: Sync {
    /// Sends a request, and returns the response as soon as its headers have arrived. See [`content_type`] for the body.
    fn request(
        &self,
        method: Method,
        path: &str,
        json: Vec<u8>,
    ) -> impl Future<Output = Result<Response<Body>, DkronError>> + Send;
}

/// dkron's answer to saving or deleting a job.
#[derive(Debug, PartialEq, Eq)]
pub enum Written {
    Accepted,
    /// The job is invalid or too large, or its parent is missing. dkron's reason can quote a field of the job.
    Rejected {
        reason: String,
    },
}

/// dkron's HTTP API. Each call fails if dkron cannot be reached or returns an error.
pub struct Dkron<'a, T>(pub &'a T);

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl<T: DkronTransport> Dkron<'_, T> {
    /// Passes the JSON of each job to `visit` as it arrives. Asking for pages would cost dkron as much for each page as
    /// the whole list does.
    pub async fn for_each_job<E: From<DkronError>>(
        &self,
        visit: impl FnMut(&RawValue) -> Result<(), E>,
    ) -> Result<(), E> {
        self.for_each_item(JOBS_PATH, visit).await
    }

    pub async fn jobs(&self) -> Result<Vec<Job>, DkronError> {
        self.get_list(JOBS_PATH).await
    }

    pub async fn count_jobs(&self) -> Result<usize, DkronError> {
        let path = format!("{JOBS_PATH}?_start=0&_end=0");
        let response = self.exchange(Method::GET, &path, String::new(), REQUEST_TIMEOUT).await?;
        let count = response.headers().get("x-total-count").and_then(|count| count.to_str().ok()?.parse().ok());
        count.ok_or_else(|| get_failed(&path, "it has no count"))
    }

    /// Stops the scheduler, waits for the runs that it has started, stops Raft, and leaves Serf. The process goes on.
    pub async fn leave(&self) -> Result<(), DkronError> {
        self.exchange(Method::POST, "/v1/leave", String::new(), LIST_TIMEOUT).await.map(drop)
    }

    pub async fn job(&self, name: &str) -> Result<Job, DkronError> {
        self.get_json(&job_path(name)).await
    }

    /// Reads the JSON of one job with all its fields. Returns `None` if it does not exist.
    pub async fn job_json(&self, name: &str) -> Result<Option<String>, DkronError> {
        Ok(if_found(self.get_bytes(&job_path(name)).await)?.map(|body| String::from_utf8_lossy(&body).into()))
    }

    /// Creates or replaces one job.
    pub async fn write_job(&self, json: String) -> Result<Written, DkronError> {
        let (head, body) = self.exchange(Method::POST, JOBS_PATH, json, REQUEST_TIMEOUT).await?.into_parts();
        let reason = excerpt(&String::from_utf8_lossy(&body), MAX_REASON_BYTES);
        match head.status {
            status if status.is_success() => Ok(Written::Accepted),
            StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => Ok(Written::Rejected { reason }),
            // dkron passes the job to its leader by gRPC, and answers 500 if the message is too large.
            _ if reason.contains(TOO_LARGE) => Ok(Written::Rejected { reason }),
            _ if reason.contains(SUBMISSIONS_PAUSED) => {
                Err(DkronError::Failed("dkron saves no job until it gets POST /v1/unpause".into()))
            }
            status => Err(DkronError::Status { request: format!("POST {JOBS_PATH}"), status }),
        }
    }

    /// Creates or replaces these jobs in their order, and returns the names of those that dkron has confirmed. dkron
    /// saves none if one is invalid, or if a parent is not among them.
    pub async fn upload_jobs(&self, jobs: &[String]) -> Result<Vec<String>, DkronError> {
        let head = r#"Content-Disposition: form-data; name="file"; filename="jobs.json""#;
        let form = format!("--{BOUNDARY}\r\n{head}\r\n\r\n[{}]\r\n--{BOUNDARY}--\r\n", jobs.join(","));
        let response = self.exchange(Method::POST, UPLOAD_PATH, form, LIST_TIMEOUT).await?;
        if response.status() != StatusCode::OK {
            return Ok(Vec::new());
        }
        // dkron encodes its list of results twice.
        let results: String = serde_json::from_slice(response.body()).unwrap_or_default();
        let results: Vec<String> = serde_json::from_str(&results).unwrap_or_default();
        Ok(results.iter().filter_map(|result| Some(result.strip_prefix("success create ")?.to_owned())).collect())
    }

    /// Deletes a job. dkron also erases the executions of every job whose name begins with its name.
    pub async fn delete_job(&self, name: &str) -> Result<Written, DkronError> {
        let path = job_path(name);
        match self.exchange(Method::DELETE, &path, String::new(), REQUEST_TIMEOUT).await?.status() {
            StatusCode::OK => Ok(Written::Accepted),
            // dkron gives no reason. The job may list dependents.
            StatusCode::NOT_FOUND => Ok(Written::Rejected { reason: String::new() }),
            status => Err(DkronError::Status { request: format!("DELETE {path}"), status }),
        }
    }

    /// Sends a request, and returns the response whatever its status. Reading the whole body also lets the connection
    /// be reused.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: String,
        limit: Duration,
    ) -> Result<Response<Bytes>, DkronError> {
        let exchange = async {
            let (head, body) = self.0.request(method, path, body.into_bytes()).await?.into_parts();
            Ok(Response::from_parts(head, to_bytes(body, MAX_ITEM_BYTES).await.unwrap_or_default()))
        };
        with_timeout(limit, exchange).await
    }

    /// Starts a run, whatever the job's `concurrency` and expiry say. Completes only when the run and its child jobs have
    /// ended, or dkron has given up on its node. Dropping the future does not cancel the run.
    ///
    /// dkron answers 200 even if the run did not start, and 404 if the job is disabled or no live node has its tags.
    pub async fn run_job(&self, name: &str) -> Result<StatusCode, DkronError> {
        Ok(self.0.request(Method::POST, &format!("{}/run", job_path(name)), Vec::new()).await?.status())
    }

    /// Reads a job's stored executions. dkron scans its whole store for each call.
    pub async fn executions(&self, job: &str) -> Result<Vec<Execution>, DkronError> {
        self.executions_with_output(job, 0).await
    }

    /// Like [`Self::executions`], but a job that has been deleted has none.
    pub async fn executions_or_empty(&self, job: &str) -> Result<Vec<Execution>, DkronError> {
        Ok(if_found(self.executions(job).await)?.unwrap_or_default())
    }

    /// Like [`Self::executions_or_empty`], with enough output to tell which executions dkron has given up.
    pub async fn executions_with_causes(&self, job: &str) -> Result<Vec<Execution>, DkronError> {
        Ok(if_found(self.executions_with_output(job, GIVEN_UP_BYTES).await)?.unwrap_or_default())
    }

    /// Like [`Self::executions`], with the last `max_bytes` of each output.
    pub async fn executions_with_output<V: DeserializeOwned>(
        &self,
        job: &str,
        max_bytes: usize,
    ) -> Result<Vec<V>, DkronError> {
        self.get_list(&format!("{}/executions?output_size_limit={max_bytes}", job_path(job))).await
    }

    /// Reads one stored execution again, with all of its output.
    pub async fn execution_with_output(&self, run: &Execution) -> Result<ExecutionWithOutput, DkronError> {
        self.get_json(&format!("{}/executions/{}", job_path(&run.job_name), escape_name(&run.id()))).await
    }

    /// Reads the end of the output of a job's latest failed execution, if dkron still has one.
    pub async fn last_error(&self, job: &str, max_bytes: usize) -> Result<Option<String>, DkronError> {
        let all: Vec<ExecutionWithOutput> = self.executions_with_output(job, max_bytes).await?;
        let failed = all.into_iter().filter(|run| !run.execution.success && run.execution.ended_at().is_some());
        Ok(failed.max_by_key(|run| run.execution.finished_at).map(|run| run.output))
    }

    /// Reads the executions for whose result a live server is waiting. A run whose dispatching server has restarted is
    /// not among them, although it may still be in progress.
    pub async fn dispatched_executions(&self) -> Result<Vec<Execution>, DkronError> {
        self.get_list("/v1/busy").await
    }

    /// Like [`Self::dispatched_executions`] for one job. The output is only the piece that the run has written last.
    pub async fn dispatched_with_output(&self, job: &str) -> Result<Vec<ExecutionWithOutput>, DkronError> {
        let all: Vec<ExecutionWithOutput> = self.get_list("/v1/busy").await?;
        Ok(all.into_iter().filter(|run| run.execution.job_name == job).collect())
    }

    pub async fn members(&self) -> Result<Vec<Member>, DkronError> {
        self.get_list("/v1/members").await
    }

    /// Reads the members from the leader.
    pub async fn nodes(&self) -> Result<Nodes, DkronError> {
        let leader = self.own_tags().await?;
        let is_local = |member: &Member| member.tags.get("region") == leader.get("region");
        let (local, in_other_regions) = self.members().await?.into_iter().partition(is_local);
        Ok(Nodes { local, in_other_regions, leader })
    }

    /// Reads the Serf tags of the server that answers.
    pub async fn own_tags(&self) -> Result<Tags, DkronError> {
        #[derive(Deserialize)]
        struct Index {
            tags: Tags,
        }
        Ok(self.get_json::<Index>("/v1").await?.tags)
    }

    /// Reads whether the scheduler is running. Returns `None` if this dkron does not say.
    pub async fn is_scheduler_running(&self) -> Result<Option<bool>, DkronError> {
        const PATH: &str = "/debug/vars";
        let read = async {
            let mut chunks = self.get(PATH).await?.into_data_stream();
            let mut search = SchedulerSearch::default();
            while let Some(chunk) = chunks.next().await {
                search.extend(&chunk.map_err(|error| get_failed(PATH, error))?);
            }
            Ok(search.is_running)
        };
        match with_timeout(REQUEST_TIMEOUT, read).await {
            Err(DkronError::Status { status, .. }) if !status.is_server_error() => Ok(None),
            result => result,
        }
    }

    async fn get_list<V: DeserializeOwned>(&self, path: &str) -> Result<Vec<V>, DkronError> {
        let mut list = Vec::new();
        self.for_each_item(path, |item| parse(path, item.get().as_bytes()).map(|item| list.push(item))).await?;
        Ok(list)
    }

    /// Reads the JSON array at `path`, and passes each item to `visit` as soon as it has arrived.
    async fn for_each_item<E: From<DkronError>>(
        &self,
        path: &str,
        mut visit: impl FnMut(&RawValue) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut chunks = with_timeout(REQUEST_TIMEOUT, self.get(path)).await?.into_data_stream();
        let read = async {
            let mut array = JsonArray::default();
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk.map_err(|error| get_failed(path, error))?;
                array.extend(&chunk);
                while let Some(item) = array.next_item().map_err(|error| get_failed(path, error))? {
                    visit(item)?;
                }
            }
            match array.finish() {
                Err(ArrayError::ItemTooLarge) if path == JOBS_PATH => Err(DkronError::JobTooLarge.into()),
                result => Ok(result.map_err(|error| get_failed(path, error))?),
            }
        };
        with_timeout(LIST_TIMEOUT, read).await
    }

    async fn get_json<V: DeserializeOwned>(&self, path: &str) -> Result<V, DkronError> {
        parse(path, &self.get_bytes(path).await?)
    }

    async fn get_bytes(&self, path: &str) -> Result<Bytes, DkronError> {
        let read =
            async { to_bytes(self.get(path).await?, MAX_ITEM_BYTES).await.map_err(|error| get_failed(path, error)) };
        with_timeout(REQUEST_TIMEOUT, read).await
    }

    async fn get(&self, path: &str) -> Result<Body, DkronError> {
        let response = self.0.request(Method::GET, path, Vec::new()).await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(DkronError::Status { request: format!("GET {path}"), status }),
        }
    }
}

/// The media type of the body of a request for `path`.
pub fn content_type(path: &str) -> String {
    if path.ends_with(UPLOAD_PATH) {
        format!("multipart/form-data; boundary={BOUNDARY}")
    } else {
        "application/json".into()
    }
}

/// Escapes a job name for use as one segment of a URL path.
pub fn escape_name(job: &str) -> String {
    utf8_percent_encode(job, ESCAPED_IN_PATHS).to_string()
}

fn job_path(name: &str) -> String {
    format!("{JOBS_PATH}/{}", escape_name(name))
}

/// Parses a job from [`Dkron::for_each_job`].
///
/// # Errors
/// Fails if a field is missing, or has another type.
pub fn parse_listed_job(json: &RawValue) -> Result<Job, DkronError> {
    parse(JOBS_PATH, json.get().as_bytes())
}

/// Parses a response. Of serde's message, the error keeps only the name of a missing field, because the rest quotes values.
fn parse<V: DeserializeOwned>(path: &str, json: &[u8]) -> Result<V, DkronError> {
    serde_json::from_slice(json).map_err(|error| {
        let message = error.to_string();
        let missing = message.strip_prefix("missing field `").and_then(|rest| rest.split('`').next());
        let problem = missing.map_or("an unexpected format".into(), |field| format!("no field {field}"));
        DkronError::UnknownFormat { path: path.into(), problem }
    })
}

fn get_failed(path: &str, cause: impl Display) -> DkronError {
    DkronError::Failed(format!("GET {path} failed: {cause}"))
}

pub(super) async fn with_timeout<V, E: From<DkronError>>(
    limit: Duration,
    request: impl Future<Output = Result<V, E>>,
) -> Result<V, E> {
    let timed_out = |_| Err(DkronError::Failed(format!("dkron did not respond within {limit:?}")).into());
    timeout(limit, request).await.unwrap_or_else(timed_out)
}

/// Finds `scheduler_started` in the output of Go's `expvar`, which has one variable per line.
///
/// The output cannot be parsed as JSON, because it contains the jobs' tags without escaping. A tag could even imitate
/// the line, so the last match counts: the variable sorts after the one that lists the jobs.
#[derive(Default)]
struct SchedulerSearch {
    /// The end of the output so far, in case the key or its value is split between two chunks.
    window: Vec<u8>,
    is_running: Option<bool>,
}

impl SchedulerSearch {
    fn extend(&mut self, chunk: &[u8]) {
        const KEY: &[u8] = b"\n\"scheduler_started\": ";
        self.window.extend_from_slice(chunk);
        let value = memchr::memmem::rfind(&self.window, KEY).and_then(|start| self.window.get(start + KEY.len()));
        self.is_running = value.map(|digit| *digit == b'1').or(self.is_running);
        self.window.drain(..self.window.len().saturating_sub(KEY.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_scheduler_state(output: &str, chunk_size: usize) -> Option<bool> {
        let mut search = SchedulerSearch::default();
        output.as_bytes().chunks(chunk_size).for_each(|chunk| search.extend(chunk));
        search.is_running
    }

    #[test]
    fn finds_the_scheduler_state_wherever_the_chunks_end_and_ignores_a_tag_that_imitates_it() {
        let output = "{\n\"cron_entries\": \"\n\"scheduler_started\": 1\",\n\"scheduler_started\": 0\n}\n";
        for chunk_size in 1..=output.len() {
            assert_eq!(find_scheduler_state(output, chunk_size), Some(false), "{chunk_size}");
        }
        assert_eq!(find_scheduler_state("{\n\"scheduler_started\": 1\n}", 5), Some(true));
        assert_eq!(find_scheduler_state("<html>", 5), None);
    }

    #[test]
    fn a_job_name_stays_one_path_segment() {
        assert_eq!(escape_name("a-b_c/../ü?x"), "a-b_c%2F%2E%2E%2F%C3%BC%3Fx");
    }

    #[test]
    fn an_error_does_not_quote_the_response() {
        let error = parse::<Job>(JOBS_PATH, br#"{"disabled": "secret"}"#).unwrap_err();
        assert_eq!(error.to_string(), "dkron's answer to GET /v1/jobs has an unexpected format");
    }
}
