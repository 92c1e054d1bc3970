//! Polls until a condition holds, and fails the test if that takes too long.

use std::thread;
use std::time::{Duration, Instant};

/// How long `wait_until` waits before it fails the test. This is enough for an ordinary step, even on a busy machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);

const DEFAULT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until `condition` holds. `description` completes the phrase "waiting for" in the failure message.
pub fn wait_until(description: &str, condition: impl FnMut() -> bool) {
    wait_until_with(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, description, condition);
}

/// Like [`wait_until`], with a custom timeout and poll interval.
pub fn wait_until_with(timeout: Duration, interval: Duration, description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + timeout;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {timeout:?} waiting for {description}");
        thread::sleep(interval);
    }
}

/// Waits until `poll` returns a value, and returns that value.
pub fn wait_for_value<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let mut value = None;
    wait_until(description, || {
        value = poll();
        value.is_some()
    });
    value.expect("the wait only ends once there is a value")
}
