//! Reads jobs, executions, members and the scheduler's state from dkron's HTTP API.
//!
//! The types have only the fields that are needed, and responses are parsed as they arrive. A list of 10,000 jobs
//! therefore takes one request and little memory.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::StreamExt as _;
use hyper::{Method, StatusCode};
use k8s_openapi::jiff::Timestamp;
use serde::de::{DeserializeOwned, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::job_backup::dkron::{DkronTransport, escape_name};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a response. It bounds the memory that the parsed list can take.
const MAX_RESPONSE_BYTES: u64 = 32 << 20;

/// dkron deletes a job's oldest executions beyond this number.
pub const MAX_EXECUTIONS: usize = 100;

/// The `Status` of a Serf member that is alive.
pub const SERF_STATUS_ALIVE: u8 = 1;

/// The `Status` values of a Serf member that is leaving, and of one that has left.
const SERF_STATUSES_LEFT: [u8; 2] = [2, 3];

/// A request to dkron failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DkronError {
    #[error("dkron answered GET {path} with {status}")]
    Status { path: String, status: StatusCode },
    #[error("GET {path} failed: {cause}")]
    Failed { path: String, cause: String },
}

impl DkronError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status: StatusCode::NOT_FOUND, .. })
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Job {
    pub name: Box<str>,
    pub schedule: Box<str>,
    pub timezone: Box<str>,
    pub disabled: bool,
    pub parent_job: Box<str>,
    pub concurrency: Box<str>,
    pub executor: Box<str>,
    #[serde(deserialize_with = "optional_time")]
    pub last_success: Option<Timestamp>,
    #[serde(deserialize_with = "optional_time")]
    pub last_error: Option<Timestamp>,
    #[serde(deserialize_with = "optional_time")]
    pub starts_at: Option<Timestamp>,
    #[serde(deserialize_with = "optional_time")]
    pub expires_at: Option<Timestamp>,
}

impl Job {
    /// Whether dkron skips a run while another one is unfinished.
    pub fn forbids_overlap(&self) -> bool {
        &*self.concurrency == "forbid"
    }

    /// Whether a lost result can keep the job from running.
    pub fn can_be_blocked(&self) -> bool {
        self.forbids_overlap() && !self.disabled
    }

    /// Whether dkron's scheduler starts the job. It does not start a child job, which runs after its parent.
    pub fn is_scheduled(&self) -> bool {
        !self.disabled && self.parent_job.is_empty()
    }

    /// Whether `time` lies between the job's `starts_at` and `expires_at`.
    pub fn is_active_at(&self, time: Timestamp) -> bool {
        self.starts_at.is_none_or(|start| start <= time) && self.expires_at.is_none_or(|end| time < end)
    }

    /// When the most recent run with a recorded result ended.
    pub fn last_result(&self) -> Option<Timestamp> {
        self.last_success.max(self.last_error)
    }
}

/// dkron's record of one run of a job on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Execution {
    pub job_name: String,
    pub node_name: String,
    /// When the node started the run, on its own clock.
    pub started_at: Timestamp,
    /// `None` while the run is in progress, and also if its result was lost.
    #[serde(deserialize_with = "optional_time")]
    pub finished_at: Option<Timestamp>,
    /// When the leader dispatched the run, in Unix nanoseconds.
    pub group: i64,
    pub attempt: u32,
}

impl Execution {
    /// dkron's ID of the execution, which is unique within its job.
    pub fn id(&self) -> String {
        format!("{}-{}", self.started_at.as_nanosecond(), self.node_name)
    }

    pub fn is_same(&self, other: &Self) -> bool {
        self.started_at == other.started_at && self.node_name == other.node_name && self.job_name == other.job_name
    }

    pub fn dispatched_at(&self) -> Timestamp {
        Timestamp::from_nanosecond(self.group.into()).unwrap_or(self.started_at)
    }
}

/// A server or agent, as Serf knows it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Member {
    pub name: String,
    pub addr: Option<IpAddr>,
    pub status: u8,
    pub tags: Tags,
}

impl Member {
    pub fn is_alive(&self) -> bool {
        self.status == SERF_STATUS_ALIVE
    }

    /// Whether the member has left gracefully. It then still finishes its runs.
    pub fn has_left(&self) -> bool {
        SERF_STATUSES_LEFT.contains(&self.status)
    }
}

/// The Serf tags that dkron sets itself.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Tags {
    pub version: String,
    pub rpc_addr: String,
}

impl Tags {
    /// The address of the gRPC API.
    pub fn rpc_address(&self) -> Option<SocketAddr> {
        self.rpc_addr.parse().ok()
    }

    /// The major, minor and patch version, or `None` for a build without a version number.
    pub fn release(&self) -> Option<[u32; 3]> {
        let mut numbers = self.version.trim_start_matches('v').split(['.', '-', '+']).map(|part| part.parse().ok());
        Some([numbers.next()??, numbers.next()??, numbers.next()??])
    }

    /// Whether a stored unfinished execution blocks a job with `concurrency: forbid`. It does since dkron 4.0.9.
    pub fn blocks_on_lost_results(&self) -> bool {
        self.release().is_none_or(|release| release >= [4, 0, 9])
    }
}

/// Parses a time that dkron may leave unset: as `null`, or as Go's zero time in the year 1. A time that is out of
/// range, such as the last day of the year 9999, also counts as unset.
fn optional_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let time = Option::<String>::deserialize(deserializer)?.and_then(|text| text.parse::<Timestamp>().ok());
    Ok(time.filter(|time| *time > Timestamp::UNIX_EPOCH))
}

/// Read-only calls to dkron's HTTP API. Each fails if dkron cannot be reached or returns an error.
pub struct Reader<'a, T>(pub &'a T);

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl<T: DkronTransport> Reader<'_, T> {
    /// Passes each job to `add` as it arrives, so that the caller can keep only what it needs in a `V`.
    pub async fn fold_jobs<V: Default + Send + 'static>(
        &self,
        add: impl FnMut(&mut V, Job) + Send + 'static,
    ) -> Result<V, DkronError> {
        self.get("/v1/jobs", |body| {
            let mut json = serde_json::Deserializer::from_reader(body);
            let value = json.deserialize_seq(JobFolder { value: V::default(), add })?;
            json.end()?;
            Ok(value)
        })
        .await
    }

    pub async fn job(&self, name: &str) -> Result<Job, DkronError> {
        self.get_json(&format!("/v1/jobs/{}", escape_name(name))).await
    }

    /// Reads a job's stored executions. dkron scans its whole store for each call.
    pub async fn executions(&self, job: &str) -> Result<Vec<Execution>, DkronError> {
        self.get_json(&format!("/v1/jobs/{}/executions?output_size_limit=0", escape_name(job))).await
    }

    /// Reads the executions for whose result a live server is waiting. A run whose dispatching server has restarted is
    /// not among them, although it may still be in progress.
    pub async fn dispatched_executions(&self) -> Result<Vec<Execution>, DkronError> {
        self.get_json("/v1/busy").await
    }

    pub async fn members(&self) -> Result<Vec<Member>, DkronError> {
        self.get_json("/v1/members").await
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
        match self.get("/debug/vars", find_scheduler_state).await {
            Err(DkronError::Status { status, .. }) if !status.is_server_error() => Ok(None),
            result => result,
        }
    }

    async fn get_json<V: DeserializeOwned + Send + 'static>(&self, path: &str) -> Result<V, DkronError> {
        self.get(path, |body| Ok(serde_json::from_reader(body)?)).await
    }

    /// Sends a GET request, and runs `parse` on another thread while the body arrives.
    async fn get<V: Send + 'static>(&self, path: &str, parse: impl Parser<V>) -> Result<V, DkronError> {
        let failed = |cause: String| DkronError::Failed { path: path.to_owned(), cause };
        let exchange = async {
            let response = self.0.request(Method::GET, path, Vec::new()).await.map_err(failed)?;
            if response.status() != StatusCode::OK {
                return Err(DkronError::Status { path: path.to_owned(), status: response.status() });
            }
            parse_body(response.into_body(), parse).await.map_err(|error| failed(error.to_string()))
        };
        let timed_out = || failed(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
        timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

/// Adds each job of a JSON array to `value`.
struct JobFolder<V, F> {
    value: V,
    add: F,
}

impl<'de, V, F: FnMut(&mut V, Job)> Visitor<'de> for JobFolder<V, F> {
    type Value = V;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of jobs")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut jobs: A) -> Result<V, A::Error> {
        while let Some(job) = jobs.next_element()? {
            (self.add)(&mut self.value, job);
        }
        Ok(self.value)
    }
}

trait Parser<V>: FnOnce(BufReader<BodyReader>) -> io::Result<V> + Send + 'static {}

impl<V, F: FnOnce(BufReader<BodyReader>) -> io::Result<V> + Send + 'static> Parser<V> for F {}

async fn parse_body<V: Send + 'static>(body: Body, parse: impl Parser<V>) -> io::Result<V> {
    let (sender, chunks) = mpsc::channel(2);
    let reader = BodyReader { chunks, current: Bytes::new(), remaining: MAX_RESPONSE_BYTES };
    let parsed = spawn_blocking(move || parse(BufReader::new(reader)));
    let mut body = body.into_data_stream();
    while let Some(chunk) = body.next().await {
        if sender.send(chunk.map_err(io::Error::other)).await.is_err() {
            break;
        }
    }
    drop(sender);
    parsed.await.map_err(io::Error::other)?
}

/// Lets a blocking parser read a response body that arrives asynchronously.
struct BodyReader {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
    remaining: u64,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.current = chunk?;
            let too_large = || io::Error::other(format!("the response exceeds {} MiB", MAX_RESPONSE_BYTES >> 20));
            self.remaining = self.remaining.checked_sub(self.current.len() as u64).ok_or_else(too_large)?;
        }
        let part = self.current.split_to(buffer.len().min(self.current.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

/// Finds `scheduler_started` in the output of Go's `expvar`, which has one variable per line.
///
/// The output cannot be parsed as JSON, because it contains the jobs' tags without escaping. A tag could even imitate
/// the line, so the last match counts: the variable sorts after the one that lists the jobs.
fn find_scheduler_state(mut body: impl Read) -> io::Result<Option<bool>> {
    const KEY: &[u8] = b"\n\"scheduler_started\": ";
    const CHUNK_BYTES: u64 = 32 << 10;
    let mut state = None;
    let mut window = Vec::new();
    while body.by_ref().take(CHUNK_BYTES).read_to_end(&mut window)? > 0 {
        let value = memchr::memmem::rfind(&window, KEY).and_then(|start| window.get(start + KEY.len()));
        state = value.map(|digit| *digit == b'1').or(state);
        window.drain(..window.len().saturating_sub(KEY.len()));
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_scheduler_state_at_any_offset_and_ignores_a_tag_that_imitates_it() {
        for padding in (32 << 10) - 90..(32 << 10) {
            let jobs = format!("{{\n\"cron_entries\": {}\n\"scheduler_started\": 1\"", "x".repeat(padding));
            let output = format!("{jobs},\n\"scheduler_started\": 0\n}}\n");
            assert_eq!(find_scheduler_state(output.as_bytes()).unwrap(), Some(false), "{padding}");
        }
        assert_eq!(find_scheduler_state(&b"{\n\"scheduler_started\": 1\n}"[..]).unwrap(), Some(true));
        assert_eq!(find_scheduler_state(&b"<html>"[..]).unwrap(), None);
    }

    #[test]
    fn unset_and_out_of_range_times_are_none() {
        let json = r#"{"last_success": null, "last_error": "0001-01-01T00:00:00Z",
            "starts_at": "2026-01-01T01:00:00+01:00", "expires_at": "9999-12-31T23:59:59Z"}"#;
        let job: Job = serde_json::from_str(json).unwrap();
        assert_eq!((job.last_result(), job.expires_at), (None, None));
        assert_eq!(job.starts_at, "2026-01-01T00:00:00Z".parse().ok());
    }

    #[test]
    fn only_releases_before_4_0_9_ignore_lost_results() {
        let blocks = |version: &str| Tags { version: version.into(), ..Tags::default() }.blocks_on_lost_results();
        assert_eq!(["3.2.7", "v4.0.8", "4.0.9", "4.1.0-beta1", "devel"].map(blocks), [false, false, true, true, true]);
    }

    #[test]
    fn a_job_name_stays_one_path_segment() {
        assert_eq!(escape_name("a-b_c/../ü?x"), "a-b_c%2F%2E%2E%2F%C3%BC%3Fx");
    }
}
