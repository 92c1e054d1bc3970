//! Requests from CLI commands to the Kubernetes API server. Requests for pods also go through the API server, so the
//! commands need no network route to the pods.

pub mod collections;
mod exec;
pub mod installation;
mod list;
mod pod_proxy;
mod response;

use std::time::Duration;

use hyper::header::{CONTENT_TYPE, WARNING};
use hyper::{HeaderMap, Method, Request};
use kube::api::DynamicObject;
use kube::{Client, Resource as _};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::common::k8s::request::{api_resource, within};
use crate::dkron;

pub use exec::exec;
pub use list::{ByNamespace, list, list_by_namespace, list_in};
pub use pod_proxy::{POD_TIMEOUT, PodProxy, list_servers};
pub use response::{ApiError, ApiResult, optional_object, parse_items};

/// The timeout of a request to the API server. It is longer than the API server's own timeout for admission webhooks.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends a GET request.
///
/// # Errors
/// As for [`send`].
pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> ApiResult<T> {
    send(client, Method::GET, path, &Value::Null).await
}

/// Returns what the API server would store if `object` were created in `namespace`.
pub async fn dry_run_create<T: DeserializeOwned>(client: &Client, namespace: &str, object: &Value) -> ApiResult<T> {
    send(client, Method::POST, &format!("{}?dryRun=All", collection_path(object, namespace)), object).await
}

/// The answer to a dry run.
pub struct DryRun<T> {
    pub result: ApiResult<T>,
    /// What kubectl would print as warnings.
    pub warnings: Vec<String>,
}

/// Like [`dry_run_create`], but also returns the warnings, which kube's client would drop.
pub async fn dry_run_with_warnings<T: DeserializeOwned>(client: &Client, namespace: &str, object: &Value) -> DryRun<T> {
    let path = format!("{}?dryRun=All", collection_path(object, namespace));
    let mut warnings = Vec::new();
    let send = async {
        let request = build_request(Method::POST, &path, object.to_string().into()).map_err(kube::Error::HttpError)?;
        let response = client.send(request.map(Into::into)).await?;
        warnings = parse_warnings(response.headers());
        let is_success = response.status().is_success();
        let body = response.into_body().collect_bytes().await?;
        if is_success {
            return serde_json::from_slice(&body).map_err(kube::Error::SerdeError);
        }
        Err(serde_json::from_slice(&body).map_or_else(kube::Error::SerdeError, kube::Error::Api))
    };
    let result = within(REQUEST_TIMEOUT, send).await.map_err(Into::into);
    DryRun { result, warnings }
}

/// The API server writes each warning as `299 - "TEXT"`. It escapes only quotes and backslashes, so the text can be
/// read as a JSON string.
fn parse_warnings(headers: &HeaderMap) -> Vec<String> {
    let quoted = headers.get_all(WARNING).iter().filter_map(|it| it.as_bytes().strip_prefix(b"299 - "));
    quoted.filter_map(|text| serde_json::from_slice(text).ok()).collect()
}

/// Returns the API path for objects of the same kind as `object`. An empty `namespace` means cluster scope.
pub fn collection_path(object: &Value, namespace: &str) -> String {
    DynamicObject::url_path(&api_resource(object), Some(namespace).filter(|name| !name.is_empty()))
}

/// Sends one request; a null `body` means no body. A response that is not JSON, such as a pod's metrics, is read as
/// a string.
///
/// # Errors
/// Fails if the API server returns an error status, is unreachable or times out, or if the response is not a `T`.
pub async fn send<T: DeserializeOwned>(client: &Client, method: Method, path: &str, body: &Value) -> ApiResult<T> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = build_request(method, path, body.into_bytes()).map_err(kube::Error::HttpError)?;
    let text = within(REQUEST_TIMEOUT, client.request_text(request)).await?;
    T::deserialize(serde_json::from_str(&text).unwrap_or(Value::String(text)))
        .map_err(|error| ApiError { status: 0, message: format!("invalid response for {path}: {error}") })
}

fn build_request(method: Method, path: &str, json: Vec<u8>) -> hyper::http::Result<Request<Vec<u8>>> {
    let content_type =
        if method == Method::PATCH { "application/json-patch+json".into() } else { dkron::content_type(path) };
    Request::builder().method(method).uri(path).header(CONTENT_TYPE, content_type).body(json)
}
