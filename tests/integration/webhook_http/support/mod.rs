//! The server under test, its mock reviewer, HTTP clients, and helpers for waiting.

pub mod child;
pub mod client;
pub mod raw;
pub mod reviewer;
pub mod server;

use std::time::Duration;

/// The time limit for every wait in these tests. It only serves to detect a test that is stuck: nothing in this suite
/// takes this long, even on a slow machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Awaits `future`. Panics after [`WAIT_TIMEOUT`], with a message that names what was `expected`.
pub async fn wait_for<T>(expected: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(WAIT_TIMEOUT, future).await;
    result.unwrap_or_else(|_| panic!("timed out after {WAIT_TIMEOUT:?} waiting for {expected}"))
}
