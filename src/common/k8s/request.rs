//! Limits the time of a request to the API server. The client has no such limit, because it also serves watches.

use std::io;
use std::time::Duration;

/// Returns the result of `request`, or an error if it takes longer than `limit`.
///
/// # Errors
/// Fails if the request fails or times out.
pub async fn within<T>(limit: Duration, request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    tokio::time::timeout(limit, request).await.unwrap_or_else(|_| {
        let message = format!("no answer within {limit:?}");
        Err(kube::Error::Service(io::Error::new(io::ErrorKind::TimedOut, message).into()))
    })
}
