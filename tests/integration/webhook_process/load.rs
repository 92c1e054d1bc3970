//! Sends admission requests continuously through several API servers, whatever happens to the replicas.
//!
//! There are three kinds of caller. Steady callers send requests all the time, on every API server but one. Each API
//! server also has one occasional caller, and one that sends bursts, which fill the pool with idle connections.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::api_server::{ApiServer, Failure};
use crate::fixtures::Fixture;

/// The number of callers per API server that send requests continuously. On an API server with such callers, no
/// connection stays idle for long.
const STEADY_CALLERS: usize = 4;
const STEADY_PATTERN: CallPattern = CallPattern { concurrency: 1, max_interval: Duration::from_millis(20) };
/// The index of the one API server on which no caller sends requests continuously, so that its connections can stay
/// idle.
const QUIET_API_SERVER: usize = 0;
const BURST_SIZE: usize = 8;
/// The time limit for `wait_for_requests`. It is longer than any such wait should take.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct RequestStats {
    /// The number of requests that have succeeded or failed.
    pub completed: AtomicUsize,
    /// The number of responses with `Connection: close`, which a draining replica sends.
    pub closed_connections: AtomicUsize,
    /// The number of responses with `Connection: close` that answered the first request on a new connection. Each shows
    /// that a Service proxy still routed new connections to a replica that was shutting down.
    pub opened_during_drain: AtomicUsize,
    failed: Mutex<Vec<FailedRequest>>,
}

#[derive(Clone, Copy, Debug)]
pub struct FailedRequest {
    pub api_server_index: usize,
    pub failure: Failure,
}

impl RequestStats {
    pub fn failed_requests(&self) -> Vec<FailedRequest> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The running tasks that send admission requests through the simulated API servers.
pub struct Load {
    stats: Arc<RequestStats>,
    should_stop: Arc<AtomicBool>,
    callers: JoinSet<()>,
}

/// A caller sends `concurrency` requests at once, and then pauses for a random time of up to `max_interval`.
#[derive(Clone, Copy)]
struct CallPattern {
    concurrency: usize,
    max_interval: Duration,
}

struct Caller {
    api_server_index: usize,
    api_server: Arc<ApiServer>,
    fixtures: Arc<[Fixture]>,
    stats: Arc<RequestStats>,
    should_stop: Arc<AtomicBool>,
}

impl Load {
    /// Starts all callers. Those that send occasional requests or bursts pause for up to `max_interval`. If that is
    /// longer than a replica keeps serving after SIGTERM (its drain), some connections stay idle for a whole drain.
    pub fn start(api_servers: &[Arc<ApiServer>], fixtures: &Arc<[Fixture]>, max_interval: Duration) -> Self {
        let stats = Arc::<RequestStats>::default();
        let should_stop = Arc::<AtomicBool>::default();
        let occasional = CallPattern { concurrency: 1, max_interval };
        let burst = CallPattern { concurrency: BURST_SIZE, max_interval };
        let mut callers = JoinSet::new();
        for (api_server_index, api_server) in api_servers.iter().enumerate() {
            let steady_callers = if api_server_index == QUIET_API_SERVER { 0 } else { STEADY_CALLERS };
            for pattern in std::iter::repeat_n(STEADY_PATTERN, steady_callers).chain([occasional, burst]) {
                let caller = Caller {
                    api_server_index,
                    api_server: Arc::clone(api_server),
                    fixtures: Arc::clone(fixtures),
                    stats: Arc::clone(&stats),
                    should_stop: Arc::clone(&should_stop),
                };
                callers.spawn(async move { caller.run(pattern).await });
            }
        }
        Self { stats, should_stop, callers }
    }

    /// Waits until `count` more requests have succeeded or failed.
    pub async fn wait_for_requests(&self, count: usize) -> Result<()> {
        let started = Instant::now();
        let target = self.stats.completed.load(Ordering::Relaxed) + count;
        while self.stats.completed.load(Ordering::Relaxed) < target {
            ensure!(started.elapsed() < PROGRESS_TIMEOUT, "{count} requests took longer than {PROGRESS_TIMEOUT:?}");
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Lets every caller finish its current requests, and returns the final statistics.
    pub async fn stop(mut self) -> Result<Arc<RequestStats>> {
        self.should_stop.store(true, Ordering::Relaxed);
        while let Some(result) = self.callers.join_next().await {
            result?;
        }
        Ok(self.stats)
    }
}

impl Caller {
    async fn run(&self, pattern: CallPattern) {
        let mut next_fixture = fastrand::usize(..self.fixtures.len());
        while !self.should_stop.load(Ordering::Relaxed) {
            join_all((0..pattern.concurrency).map(|offset| self.send(next_fixture + offset))).await;
            next_fixture += pattern.concurrency;
            sleep(pattern.max_interval.mul_f64(fastrand::f64())).await;
        }
    }

    async fn send(&self, fixture_index: usize) {
        let result = self.api_server.call_webhook(&self.fixtures[fixture_index % self.fixtures.len()]).await;
        self.stats.completed.fetch_add(1, Ordering::Relaxed);
        match result {
            Ok(success) => {
                let was_opened_during_drain = success.closes_connection && success.is_new_connection;
                self.stats.closed_connections.fetch_add(usize::from(success.closes_connection), Ordering::Relaxed);
                self.stats.opened_during_drain.fetch_add(usize::from(was_opened_during_drain), Ordering::Relaxed);
            }
            Err(failure) => {
                let request = FailedRequest { api_server_index: self.api_server_index, failure };
                self.stats.failed.lock().unwrap_or_else(PoisonError::into_inner).push(request);
            }
        }
    }
}
