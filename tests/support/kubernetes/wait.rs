//! Polls for a condition, with a timeout.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::interrupt;

/// The shortest interval between two polls. It is small compared with the time that one `kubectl` call takes.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
#[error("timed out after {timeout:?} waiting for {what}")]
pub struct TimedOut {
    what: String,
    timeout: Duration,
}

/// Calls `poll` until it returns a value or an error. Fails with `TimedOut` after `timeout`.
pub fn wait_until<T>(what: &str, timeout: Duration, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = poll()? {
            return Ok(found);
        }
        interrupt::check()?;
        if started.elapsed() >= timeout {
            return Err(TimedOut { what: what.to_owned(), timeout }.into());
        }
        // Poll less often the longer the wait lasts, because polling takes CPU time from the system under test. The
        // pause is 2% of the time waited so far, within fixed bounds, so it adds little to a measured duration.
        thread::sleep((started.elapsed() / 50).clamp(MIN_POLL_INTERVAL, 20 * MIN_POLL_INTERVAL));
    }
}
