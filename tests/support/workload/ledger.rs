//! An HTTP server to which every job run reports its start and its end, independently of what dkron records.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

use super::unix_time;

/// An attempt that comes later than this after a failed one belongs to the next run.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(8);

#[derive(Clone, Debug)]
pub struct Run {
    /// The run's ID. The job prints it, so dkron's record of the execution can be found by its output.
    pub id: String,
    pub job: String,
    /// When the run started, as Unix time.
    pub started: Duration,
    pub ended: bool,
}

#[derive(Clone, Default)]
struct Runs(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    runs: Vec<Run>,
    end_times: BTreeMap<String, Duration>,
    /// When each job's latest first attempt began, until its retry has begun.
    first_attempts: BTreeMap<String, Duration>,
}

impl Runs {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The HTTP server that records the start and end of every job run. It serves until it is dropped.
pub struct Ledger {
    pub address: SocketAddr,
    runs: Runs,
    _runtime: Runtime,
}

impl Ledger {
    /// Listens on a free port of `host`, which the pods must be able to reach.
    pub fn start(host: Ipv4Addr) -> Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((host, 0))).context("binding the ledger's port")?;
        let address = listener.local_addr()?;
        let runs = Runs::default();
        let router = Router::new()
            .route("/attempt/{job}", get(attempt))
            .route("/start/{job}", get(start))
            .route("/end/{id}", get(end))
            .route("/run/{job}/{seconds}", get(run).post(run))
            .route("/retried-run/{job}/{seconds}", get(retried_run))
            .with_state(runs.clone());
        runtime.spawn(async { axum::serve(listener, router).await });
        Ok(Self { address, runs, _runtime: runtime })
    }

    /// All runs so far, in the order in which they started.
    pub fn runs(&self) -> Vec<Run> {
        self.runs.lock().runs.clone()
    }

    /// When the run reported its end, as Unix time.
    pub fn end_time(&self, run: &Run) -> Option<Duration> {
        self.runs.lock().end_times.get(&run.id).copied()
    }
}

/// Fails a run's first attempt after a second, and lets its retry go on at once.
async fn attempt(State(runs): State<Runs>, Path(job): Path<String>) -> StatusCode {
    let previous = runs.lock().first_attempts.remove(&job);
    if previous.is_some_and(|began| unix_time() < began + MAX_RETRY_DELAY) {
        return StatusCode::OK;
    }
    runs.lock().first_attempts.insert(job, unix_time());
    tokio::time::sleep(Duration::from_secs(1)).await;
    StatusCode::INTERNAL_SERVER_ERROR
}

async fn start(State(runs): State<Runs>, Path(job): Path<String>) -> String {
    let runs = &mut runs.lock().runs;
    let id = format!("run-{}", runs.len());
    runs.push(Run { id: id.clone(), job, started: unix_time(), ended: false });
    id
}

async fn end(State(runs): State<Runs>, Path(id): Path<String>) -> String {
    let mut entries = runs.lock();
    if let Some(run) = entries.runs.iter_mut().rfind(|run| run.id == id) {
        run.ended = true;
        entries.end_times.insert(id.clone(), unix_time());
    }
    id
}

#[derive(Deserialize)]
struct HttpRun {
    job: String,
    seconds: u64,
}

/// Handles the request of an HTTP job: records a start, waits for the job's duration, and records the end. If dkron's
/// executor disconnects, the server drops this future and the run never ends.
async fn run(runs: State<Runs>, Path(run): Path<HttpRun>) -> String {
    let id = start(runs.clone(), Path(run.job)).await;
    tokio::time::sleep(Duration::from_secs(run.seconds)).await;
    end(runs, Path(id)).await
}

/// Like [`run`], but the first attempt fails and is not recorded.
async fn retried_run(runs: State<Runs>, request: Path<HttpRun>) -> Result<String, StatusCode> {
    match attempt(runs.clone(), Path(request.job.clone())).await {
        StatusCode::OK => Ok(run(runs, request).await),
        failure => Err(failure),
    }
}
