//! Waiting and sleeping that end early when the suite is interrupted.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::interrupt;

/// Calls `poll` every `interval` until it returns a value. Returns that value and the time spent waiting. An error from
/// `poll` ends the wait immediately.
pub fn wait_until<T>(
    what: &str,
    timeout: Duration,
    interval: Duration,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<(T, Duration)> {
    let started = Instant::now();
    loop {
        if let Some(value) = poll()? {
            return Ok((value, started.elapsed()));
        }
        interrupt::check()?;
        if started.elapsed() >= timeout {
            bail!("timed out after {:.1} s waiting for {what}", timeout.as_secs_f64());
        }
        thread::sleep(interval);
    }
}

/// Sleeps for `duration`. Fails early if a signal interrupts the suite.
pub fn pause(duration: Duration) -> Result<()> {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        interrupt::check()?;
        thread::sleep(end.saturating_duration_since(Instant::now()).min(Duration::from_millis(100)));
    }
    interrupt::check()
}
