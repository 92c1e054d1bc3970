//! Jobs out of dkron and into it, by whichever way leads there.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::LengthLimitError;
use hyper::{Method, Response, StatusCode};
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::Problem;
use super::list::{List, Packer};
use super::order::Job;
use crate::common::diagnostics;

const JOBS: &str = "/v1/jobs";

/// Jobs in one answer, while they are of the usual size. dkron reads all that it has for each page.
const PAGE: usize = 1000;

/// Bytes of one answer; of a longer one half as many jobs are asked for.
const LONGEST_PAGE: usize = 2 << 20;

/// Jobs that are sent at once, so that raft commits them together.
const AT_ONCE: usize = 8;

/// dkron itself waits for raft as long.
const PATIENCE: Duration = Duration::from_secs(30);

/// Jobs that a message names.
const NAMED: usize = 5;

/// A way to dkron's HTTP API.
pub trait Dkron: Sync {
    /// Sends a request, and waits for the head of the answer.
    fn request(
        &self,
        method: Method,
        path: &str,
        json: Vec<u8>,
    ) -> impl Future<Output = Result<Response<Body>, String>> + Send;
}

/// All jobs, page by page, in `room` bytes of JSON at most.
///
/// # Errors
/// dkron does not tell them, or they are too many.
pub async fn read(dkron: &impl Dkron, room: usize) -> Result<List, Problem> {
    let (mut packer, mut read, mut size) = (Packer::new(room), 0_usize, PAGE);
    loop {
        // Pages are counted from the first job, so one that is deleted meanwhile moves another over the edge: they overlap.
        let start = read.saturating_sub(size.div_ceil(20));
        let path = format!("{JOBS}?_start={start}&_end={}", start + size);
        let page = match ask(dkron, Method::GET, &path, Vec::new()).await? {
            (StatusCode::OK, Some(page)) => page,
            (StatusCode::OK, None) if size > 2 => {
                size = size.div_ceil(2);
                continue;
            }
            (StatusCode::OK, None) => {
                return Err(Problem::new(diagnostics::COPY_TOO_LARGE, "a job has more than 1 MiB"));
            }
            (status, _) => return Err(Problem::failed(format!("GET {JOBS} is answered {status}"))),
        };
        let jobs: Vec<&RawValue> =
            serde_json::from_slice(&page).map_err(|_| Problem::failed(format!("GET {JOBS} gives no list")))?;
        let new = jobs.iter().try_fold(0, |new, job| packer.add(job).map(|is_new| new + usize::from(is_new)))?;
        let (has_gap, stands_still) = (start > 0 && new == jobs.len(), jobs.len() == size && new == 0);
        if has_gap || stands_still {
            return Err(Problem::failed("many jobs came or went while they were read"));
        }
        if jobs.len() != size {
            return packer.finish();
        }
        read = start + size;
    }
}

/// Creates the jobs that are not `there`, and gives the names of those that dkron will never take.
///
/// One by one: `/v1/restore` takes no child without its parent, so that it cannot go on where it was interrupted, and one job that
/// it dislikes stops all.
///
/// # Errors
/// dkron did not take one that it may take the next time.
pub async fn restore(dkron: &impl Dkron, jobs: &[Job<'_>], there: &BTreeSet<String>) -> Result<Vec<String>, Problem> {
    let (mut refused, mut sent, mut wave) = (Vec::new(), FuturesUnordered::new(), 0);
    for job in jobs {
        while (sent.len() >= AT_ONCE || job.wave > wave)
            && let Some(answer) = sent.next().await
        {
            refused.extend(answer?);
        }
        wave = job.wave;
        if !there.contains(&*job.name) {
            sent.push(create(dkron, job));
        }
    }
    while let Some(answer) = sent.next().await {
        refused.extend(answer?);
    }
    refused.sort();
    Ok(refused)
}

/// What people are told of jobs that dkron has refused.
pub fn refusal(names: &[String]) -> Option<Problem> {
    let more = if names.len() > NAMED { format!(" and {} more", names.len() - NAMED) } else { String::new() };
    let named = names[..names.len().min(NAMED)].join(", ");
    (!names.is_empty()).then(|| Problem::new(diagnostics::JOBS_REFUSED, named + &more))
}

/// Its name, if it is refused: as invalid, or for want of its parent.
async fn create(dkron: &impl Dkron, job: &Job<'_>) -> Result<Option<String>, Problem> {
    match ask(dkron, Method::POST, JOBS, job.body()?).await?.0 {
        status if status.is_success() => Ok(None),
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => Ok(Some(job.name.to_string())),
        status => Err(Problem::failed(format!("POST {JOBS} is answered {status}"))),
    }
}

/// The status, and the body unless it is too long.
async fn ask(
    dkron: &impl Dkron,
    method: Method,
    path: &str,
    json: Vec<u8>,
) -> Result<(StatusCode, Option<Bytes>), Problem> {
    let exchange = async {
        let (head, body) = dkron.request(method, path, json).await.map_err(Problem::failed)?.into_parts();
        match to_bytes(body, LONGEST_PAGE).await.map_err(axum::Error::into_inner) {
            Ok(body) => Ok((head.status, Some(body))),
            Err(error) if error.is::<LengthLimitError>() => Ok((head.status, None)),
            Err(error) => Err(Problem::failed(format!("dkron's answer breaks off: {error}"))),
        }
    };
    timeout(PATIENCE, exchange).await.unwrap_or_else(|_| Err(Problem::failed("dkron does not answer")))
}
