//! Waits for a condition. Every wait ends early if the suite is interrupted.
//!
//! A timeout only detects a test that is stuck, so choose one that even a busy machine meets.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::interrupt;

/// Longer than any ordinary step of an integration test takes.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Small compared with the durations that scenarios measure.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
#[error("timed out after {timeout:?} waiting for {what}")]
pub struct TimedOut {
    what: String,
    timeout: Duration,
}

/// Calls `poll` until it returns a value or an error. Fails with [`TimedOut`] after `timeout`.
pub fn wait_until<T>(what: &str, timeout: Duration, poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    wait_until_with(what, timeout, None, poll)
}

/// Like [`wait_until`], with a fixed pause between two polls.
pub fn wait_until_with<T>(
    what: &str,
    timeout: Duration,
    interval: impl Into<Option<Duration>>,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let interval = interval.into();
    let started = Instant::now();
    loop {
        if let Some(found) = poll()? {
            return Ok(found);
        }
        interrupt::check()?;
        if started.elapsed() >= timeout {
            return Err(TimedOut { what: what.to_owned(), timeout }.into());
        }
        // By default, poll less often the longer the wait lasts, because polling takes CPU time from the system under
        // test. The pause is 2% of the time waited so far, within fixed bounds, so it adds little to a measured duration.
        thread::sleep(interval.unwrap_or((started.elapsed() / 50).clamp(MIN_POLL_INTERVAL, 20 * MIN_POLL_INTERVAL)));
    }
}

/// Waits until `condition` holds, and panics after [`DEFAULT_TIMEOUT`].
#[track_caller]
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    eventually_some(what, || condition().then_some(()));
}

/// Waits until `poll` returns a value, and panics after [`DEFAULT_TIMEOUT`].
#[track_caller]
pub fn eventually_some<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    wait_until_with(what, DEFAULT_TIMEOUT, Duration::from_millis(10), || Ok(poll())).expect("the wait ends")
}

/// Sleeps for `duration`.
pub fn pause(duration: Duration) -> Result<()> {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        interrupt::check()?;
        thread::sleep(end.saturating_duration_since(Instant::now()).min(Duration::from_millis(100)));
    }
    interrupt::check()
}

/// For tests whose subject runs on their own Tokio runtime, which a blocking wait would stop.
pub mod asynchronous {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    pub use super::DEFAULT_TIMEOUT;

    pub const DEFAULT_POLL_INTERVAL: Duration = Duration::from_millis(2);

    /// Waits until `condition` holds, and panics after [`DEFAULT_TIMEOUT`].
    pub async fn wait_until(what: &str, condition: impl Fn() -> bool) {
        let is_met = poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, async || condition()).await;
        assert!(is_met, "timed out after {DEFAULT_TIMEOUT:?} waiting for {what}");
    }

    /// Polls `condition`, and returns whether it became true within `limit`.
    pub async fn poll_until(limit: Duration, interval: Duration, condition: impl AsyncFn() -> bool) -> bool {
        let poll = async {
            while !condition().await {
                sleep(interval).await;
            }
        };
        timeout(limit, poll).await.is_ok()
    }
}
