//! Scenarios that restart or kill webhook replicas under load, and count the admission requests that fail.
//!
//! With the default timing, a replica keeps serving for 12 s after SIGTERM (its drain), the Service proxies learn of
//! endpoint changes up to 10 s late, and API servers keep an idle connection for 90 s. Most scenarios use
//! `SCALED_TIMING`, which divides these three durations by twelve. The drain is then only a sixth of a second longer
//! than the longest delay of a proxy.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result};
use test_support::cases;
use test_support::report::{Row, Times};
use tokio::runtime::Runtime;
use tokio::time::{sleep, sleep_until};

use crate::api_server::FailureKind;
use crate::certificates;
use crate::deployment::Deployment;
use crate::fixtures::{self, Fixture};
use crate::load::{FailedRequest, Load, RequestStats};
use crate::proxy::Lag;
use crate::replica::ReplicaConfig;
use crate::report::RowExt as _;

const SCALED_TIMING_RESTARTS: usize = 3;
const DEFAULT_TIMING_RESTARTS: usize = 5;
const MAX_RESTARTS_UNTIL_FAILURE: usize = 5;

/// The time that the Deployment allows a replica between SIGTERM and SIGKILL.
const TERMINATION_GRACE_PERIOD: Duration = Duration::from_secs(110);

/// The number of requests to wait for before and after a disruption, so that traffic returns to a steady state.
const SETTLING_REQUESTS: usize = 100;

struct Timing {
    /// The value of the webhook's `--drain` flag: how long a replica keeps serving after SIGTERM. `None` uses the
    /// default.
    drain_seconds: Option<u64>,
    proxy_lag: Lag,
    /// How long the API servers keep an idle connection.
    idle_timeout: Duration,
    /// How long the test pauses after each restart of the Deployment. The pause is long enough for the old replicas to
    /// stop accepting connections.
    restart_interval: Duration,
    /// The longest time between two requests of a simulated client that calls the webhook only occasionally. In the
    /// restart scenarios, this is longer than the time for which a replica keeps serving after SIGTERM.
    max_call_interval: Duration,
}

const fn lag_millis(min: u64, max: u64) -> Lag {
    Lag { min: Duration::from_millis(min), max: Duration::from_millis(max) }
}

const SCALED_TIMING: Timing = Timing {
    drain_seconds: Some(1),
    proxy_lag: lag_millis(0, 10_000 / 12),
    idle_timeout: Duration::from_millis(90_000 / 12),
    restart_interval: Duration::from_secs(1),
    max_call_interval: Duration::from_secs(2),
};
const DEFAULT_TIMING: Timing = Timing {
    drain_seconds: None,
    proxy_lag: lag_millis(0, 10_000),
    idle_timeout: Duration::from_secs(90),
    restart_interval: Duration::from_secs(12),
    max_call_interval: Duration::from_secs(24),
};

/// Whether to run `with_default_timing`, which takes three minutes.
pub fn is_long_run() -> bool {
    cases::multiplier() > 1
}

/// Restarts the webhook's Deployment under load, and checks that no request fails. Three durations are cut to a twelfth
/// of their defaults: how long a replica keeps serving after SIGTERM, how late the Service proxies learn of endpoint
/// changes, and how long API servers keep an idle connection.
pub fn with_scaled_timing() -> Result<()> {
    let restarts = SCALED_TIMING_RESTARTS * usize::try_from(cases::multiplier())?;
    expect_no_failures("rolling restarts, drain 1 s", &SCALED_TIMING, restarts)
}

/// Restarts the webhook's Deployment under load with realistic, unshortened delays (`DEFAULT_TIMING`), and checks that
/// no request fails.
pub fn with_default_timing() -> Result<()> {
    expect_no_failures("rolling restarts, drain 12 s", &DEFAULT_TIMING, DEFAULT_TIMING_RESTARTS)
}

/// Restarts replicas that exit right after SIGTERM. Requests must fail, which shows that the test detects failures.
pub fn without_drain() -> Result<()> {
    expect_failures("negative control: drain 0 s", &Timing { drain_seconds: Some(0), ..SCALED_TIMING })
}

/// Restarts the webhook's Deployment with Service proxies so slow that they still route to a replica after it has
/// stopped accepting connections. Requests must fail, which shows that the test detects failures.
pub fn with_slow_proxies() -> Result<()> {
    let timing = Timing { proxy_lag: lag_millis(2_000, 2_000), ..SCALED_TIMING };
    expect_failures("negative control: drain 1 s, lag 2 s", &timing)
}

/// Kills a webhook replica without warning, as a node failure does. Only the requests that it was handling, and those
/// sent to it before the Service proxies removed its endpoint, may fail.
pub fn with_sigkill() -> Result<()> {
    // Make the Service proxies slow enough to remove an endpoint, and the requests frequent enough, that some new
    // connections go to the killed replica.
    let timing =
        Timing { proxy_lag: lag_millis(1_000, 1_000), max_call_interval: Duration::from_millis(200), ..SCALED_TIMING };
    let ((killed, removal_times), outcome) = run_under_load(&timing, async |deployment, load| {
        load.wait_for_requests(SETTLING_REQUESTS).await?;
        let killed = deployment.kill_oldest().await?;
        let mut removal_times = Vec::new();
        for api_server in &deployment.api_servers {
            let removal_time = api_server.proxy.removal_time(killed);
            removal_times.push(removal_time.context("a proxy was not notified of the killed replica")?);
        }
        if let Some(latest) = removal_times.iter().max() {
            sleep_until((*latest).into()).await;
        }
        load.wait_for_requests(SETTLING_REQUESTS).await?;
        Ok((killed, removal_times))
    })?;
    let failed = outcome.stats.failed_requests();
    let count = |kind| failed.iter().filter(|request| request.failure.kind == kind).count();
    let is_expected = |FailedRequest { api_server_index, failure }: &FailedRequest| {
        failure.endpoint == Some(killed)
            && failure.attempted_at < removal_times[*api_server_index]
            && [FailureKind::ConnectFailed, FailureKind::Interrupted].contains(&failure.kind)
    };
    let row = Row::new("SIGKILL", "only requests to the killed replica fail, and only until the proxies remove it");
    outcome
        .add_measurements(row)
        .measure("interrupted", count(FailureKind::Interrupted))
        .measure("failed to connect", count(FailureKind::ConnectFailed))
        .check(failed.iter().all(is_expected), &outcome.describe_failures())
        .check(count(FailureKind::ConnectFailed) > 0, "no new connection went to the killed replica")
        .finish()
}

fn expect_no_failures(scenario: &str, timing: &Timing, restarts: usize) -> Result<()> {
    let outcome = restart_under_load(timing, restarts)?;
    let closed_connections = outcome.stats.closed_connections.load(Ordering::Relaxed);
    let opened_during_drain = outcome.stats.opened_during_drain.load(Ordering::Relaxed);
    let row = Row::new(scenario, "no request fails; every replica exits within the grace period")
        .measure("restarts", restarts);
    outcome
        .add_measurements(row)
        .measure("connections closed by a response", closed_connections)
        .measure("of these opened during a drain", opened_during_drain)
        .at_most(outcome.shutdown_times.longest(), TERMINATION_GRACE_PERIOD, "a shutdown")
        .check(outcome.stats.failed_requests().is_empty(), &outcome.describe_failures())
        .check(opened_during_drain > 0, "no new connection went to a draining replica")
        .finish()
}

/// A request fails only if a new connection happens to go to a stopped replica, which one restart does not guarantee.
fn expect_failures(scenario: &str, timing: &Timing) -> Result<()> {
    let mut restarts = 0;
    let outcome = loop {
        restarts += 1;
        let outcome = restart_under_load(timing, 1)?;
        if !outcome.stats.failed_requests().is_empty() || restarts == MAX_RESTARTS_UNTIL_FAILURE {
            break outcome;
        }
    };
    let row = Row::new(scenario, "the test detects failed requests").measure("restarts", restarts);
    outcome.add_measurements(row).check(!outcome.stats.failed_requests().is_empty(), "no request failed").finish()
}

fn restart_under_load(timing: &Timing, restarts: usize) -> Result<Outcome> {
    let ((), outcome) = run_under_load(timing, async |deployment, load| {
        for _ in 0..restarts {
            load.wait_for_requests(SETTLING_REQUESTS).await?;
            deployment.restart().await?;
            sleep(timing.restart_interval).await;
        }
        load.wait_for_requests(SETTLING_REQUESTS).await?;
        // The load continues until the last old replica has exited.
        deployment.wait_for_terminating_replicas().await
    })?;
    Ok(outcome)
}

/// The measurements of one scenario.
struct Outcome {
    stats: Arc<RequestStats>,
    proxy_lags: Times,
    shutdown_times: Times,
}

impl Outcome {
    fn add_measurements(&self, row: Row) -> Row {
        let row = row
            .measure("requests", self.stats.completed.load(Ordering::Relaxed))
            .measure("failed", self.stats.failed_requests().len())
            .measure("endpoint lag", &self.proxy_lags);
        if self.shutdown_times.0.is_empty() { row } else { row.measure("shutdown", &self.shutdown_times) }
    }

    fn describe_failures(&self) -> String {
        let failed = self.stats.failed_requests();
        format!("{} requests failed; the first is {:?}", failed.len(), failed.first())
    }
}

/// Starts a simulated Deployment of the webhook, and sends admission requests to it for as long as `scenario` runs.
fn run_under_load<T>(
    timing: &Timing,
    scenario: impl AsyncFnOnce(&mut Deployment, &Load) -> Result<T>,
) -> Result<(T, Outcome)> {
    let directory = tempfile::tempdir()?;
    let tls = certificates::generate(directory.path())?;
    let fixtures: Arc<[Fixture]> = fixtures::load_all()?.into();
    let config = ReplicaConfig { directory: directory.path(), drain_seconds: timing.drain_seconds };
    Runtime::new()?.block_on(async {
        let mut deployment = Deployment::start(config, timing.proxy_lag, &tls, timing.idle_timeout).await?;
        let load = Load::start(&deployment.api_servers, &fixtures, timing.max_call_interval);
        let result = scenario(&mut deployment, &load).await?;
        let stats = load.stop().await?;
        let Deployment { proxy_lags, shutdown_times, .. } = deployment;
        Ok((result, Outcome { stats, proxy_lags, shutdown_times }))
    })
}
