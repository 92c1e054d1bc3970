//! Polls until a condition holds.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// The default time limit for waiting on a condition. It is longer than any ordinary step of a test takes.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

pub const DEFAULT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Waits until `condition` holds, and fails the test if that takes too long. `description` completes the phrase
/// "waiting for" in the failure message.
pub async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let is_met = poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, async || condition()).await;
    assert!(is_met, "timed out after {DEFAULT_TIMEOUT:?} waiting for {description}");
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
