//! Helpers for single requests to the API server.

use std::io;
use std::time::Duration;

use kube::api::{ApiResource, GroupVersionKind};
use serde_json::Value;

/// Returns the result of `request`, or an error if it takes longer than `limit`. The client has no such limit, because
/// it also serves watches.
///
/// # Errors
/// Fails if the request fails or times out.
pub async fn within<T>(limit: Duration, request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    tokio::time::timeout(limit, request).await.unwrap_or_else(|_| {
        let message = format!("no answer within {limit:?}");
        Err(kube::Error::Service(io::Error::new(io::ErrorKind::TimedOut, message).into()))
    })
}

/// Derives the API resource of a JSON object from its `apiVersion` and `kind`.
pub fn api_resource(object: &Value) -> ApiResource {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}
