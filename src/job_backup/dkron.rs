//! Reads and writes jobs through dkron's HTTP API.

use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use http_body_util::LengthLimitError;
use hyper::{Method, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::BackupError;
use super::list::{JobList, JobListBuilder};
use crate::common::diagnostics;

const JOBS_PATH: &str = "/v1/jobs";

/// The number of jobs to request per page. Pages are large because dkron loads all its jobs for every page.
const INITIAL_PAGE_SIZE: usize = 1000;

/// The size limit of a response body. If a page of jobs exceeds it, the page is requested again with half as many jobs.
const MAX_RESPONSE_BYTES: usize = 2 << 20;

/// The timeout of one request to dkron. It matches the time that dkron itself waits for Raft.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const ESCAPED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// Sends requests to dkron's HTTP API. The sidecar connects directly, and the CLI through the API server's pod proxy.
pub trait DkronTransport: Sync {
    /// Sends a request, and returns the response as soon as its headers have arrived.
    fn request(
        &self,
        method: Method,
        path: &str,
        json: Vec<u8>,
    ) -> impl Future<Output = Result<Response<Body>, String>> + Send;
}

struct BufferedResponse {
    status: StatusCode,
    /// `None` if the body exceeded [`MAX_RESPONSE_BYTES`].
    body: Option<Bytes>,
}

/// Reads all jobs, page by page.
///
/// # Errors
/// Fails if a request fails, if the jobs exceed `max_json_bytes`, or if so many jobs change between two pages that the
/// list may be incomplete.
pub async fn read_jobs(dkron: &impl DkronTransport, max_json_bytes: usize) -> Result<JobList, BackupError> {
    let mut builder = JobListBuilder::new(max_json_bytes);
    let mut previous_end = 0_usize;
    let mut page_size = INITIAL_PAGE_SIZE;
    loop {
        // Pages are addressed by offset, so deleting a job moves a later one into a page that was already read. Pages
        // overlap by 5% so that such a job is not missed.
        let start = previous_end.saturating_sub(page_size.div_ceil(20));
        let end = start + page_size;
        let response = send(dkron, Method::GET, &format!("{JOBS_PATH}?_start={start}&_end={end}"), Vec::new()).await?;
        if response.status != StatusCode::OK {
            return Err(BackupError::transient(format!("GET {JOBS_PATH} returned {}", response.status)));
        }
        let Some(page) = response.body else {
            if page_size <= 2 {
                // Even a page of two jobs exceeds the response limit of 2 MiB, so at least one of the two exceeds 1
                // MiB.
                return Err(job_too_large());
            }
            page_size = page_size.div_ceil(2);
            continue;
        };
        let jobs: Vec<&RawValue> = serde_json::from_slice(&page)
            .map_err(|_| BackupError::transient(format!("GET {JOBS_PATH} did not return a JSON array")))?;
        let mut new_jobs = 0;
        for job in &jobs {
            new_jobs += usize::from(builder.add(job)?);
        }
        // Pages overlap, so each page after the first should repeat a job. If it does not, the list has shifted by more
        // than the overlap, and jobs may have been missed.
        let may_have_gap = start > 0 && new_jobs == jobs.len();
        let is_full_page = jobs.len() == page_size;
        let made_no_progress = is_full_page && new_jobs == 0;
        if may_have_gap || made_no_progress {
            return Err(BackupError::transient(
                "too many jobs were created or deleted while the job list was being read",
            ));
        }
        if !is_full_page {
            return builder.finish();
        }
        previous_end = end;
    }
}

/// Reads the JSON of one job. Returns `None` if it does not exist.
///
/// # Errors
/// Fails if the request fails.
pub async fn read_job(dkron: &impl DkronTransport, name: &str) -> Result<Option<String>, BackupError> {
    let path = format!("{JOBS_PATH}/{}", escape_name(name));
    match send(dkron, Method::GET, &path, Vec::new()).await? {
        BufferedResponse { status: StatusCode::NOT_FOUND, .. } => Ok(None),
        BufferedResponse { status: StatusCode::OK, body: Some(body) } => {
            Ok(Some(String::from_utf8_lossy(&body).into()))
        }
        BufferedResponse { status: StatusCode::OK, body: None } => Err(job_too_large()),
        BufferedResponse { status, .. } => Err(BackupError::transient(format!("GET {path} returned {status}"))),
    }
}

/// Creates or replaces one job. Returns `false` if dkron rejects it as invalid, or because its parent is missing.
///
/// # Errors
/// Fails if the request fails in a way that a retry may fix.
pub async fn write_job(dkron: &impl DkronTransport, json: String) -> Result<bool, BackupError> {
    match send(dkron, Method::POST, JOBS_PATH, json.into_bytes()).await?.status {
        status if status.is_success() => Ok(true),
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => Ok(false),
        status => Err(BackupError::transient(format!("POST {JOBS_PATH} returned {status}"))),
    }
}

/// Escapes a job name for use as one segment of a URL path.
pub fn escape_name(job: &str) -> String {
    utf8_percent_encode(job, ESCAPED_IN_PATHS).to_string()
}

fn job_too_large() -> BackupError {
    BackupError::new(diagnostics::BACKUP_TOO_LARGE, "a single job is larger than 1 MiB")
}

/// Sends a request and reads the response body, both within [`REQUEST_TIMEOUT`].
async fn send(
    dkron: &impl DkronTransport,
    method: Method,
    path: &str,
    json: Vec<u8>,
) -> Result<BufferedResponse, BackupError> {
    let exchange = async {
        let (head, body) = dkron.request(method, path, json).await.map_err(BackupError::transient)?.into_parts();
        match to_bytes(body, MAX_RESPONSE_BYTES).await.map_err(axum::Error::into_inner) {
            Ok(body) => Ok(BufferedResponse { status: head.status, body: Some(body) }),
            Err(error) if error.is::<LengthLimitError>() => Ok(BufferedResponse { status: head.status, body: None }),
            Err(error) => Err(BackupError::transient(format!("failed to read dkron's response: {error}"))),
        }
    };
    let timed_out = || BackupError::transient(format!("dkron did not respond within {} s", REQUEST_TIMEOUT.as_secs()));
    timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|_| Err(timed_out()))
}
