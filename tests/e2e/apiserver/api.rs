//! A client that sends raw HTTP requests to the API server. Unlike kubectl, it sends each request exactly as given, and
//! can send many at once.

use anyhow::{Context, Result};
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use hyper::Request;
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::Value;
use test_support::kubernetes::kubectl::Kubectl;
use tokio::runtime::Runtime;

const MAX_CONCURRENT_REQUESTS: usize = 16;

#[derive(Clone, Debug)]
pub struct ApiRequest {
    pub method: &'static str,
    /// The path of the request's URL, including the query string.
    pub path: String,
    pub content_type: &'static str,
    /// The request's JSON body. `Value::Null` sends an empty body.
    pub body: Value,
}

impl ApiRequest {
    pub fn get(path: String) -> Self {
        Self { method: "GET", path, content_type: "application/json", body: Value::Null }
    }

    pub fn post(path: String, body: Value) -> Self {
        Self { method: "POST", path, content_type: "application/json", body }
    }

    pub fn merge_patch(path: String, body: Value) -> Self {
        Self { method: "PATCH", path, content_type: "application/merge-patch+json", body }
    }

    /// A server-side apply.
    pub fn apply(path: &str, body: Value) -> Self {
        let path = format!("{path}?fieldManager=test");
        Self { method: "PATCH", path, content_type: "application/apply-patch+yaml", body }
    }

    pub fn delete(path: String) -> Self {
        Self { method: "DELETE", ..Self::get(path) }
    }
}

#[derive(Debug)]
pub struct ApiResponse {
    pub status: u16,
    /// The returned object, a `Status` on failure, or null if the body is not JSON.
    pub body: Value,
}

impl ApiResponse {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The message of a `Status` response, or an empty string if there is none.
    pub fn message(&self) -> &str {
        self.body["message"].as_str().unwrap_or_default()
    }
}

/// A blocking API client for one user.
pub struct ApiClient {
    runtime: Runtime,
    client: kube::Client,
}

impl ApiClient {
    /// Creates a client that uses the kubeconfig of `kubectl`.
    pub fn for_user_of(kubectl: &Kubectl) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let kubeconfig = Kubeconfig::read_from(&kubectl.kubeconfig)?;
        let client = runtime.block_on(async {
            let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
            config.default_retry = false; // send each request exactly once
            anyhow::Ok(kube::Client::try_from(config)?)
        })?;
        Ok(Self { runtime, client })
    }

    /// Sends the requests concurrently, and returns the responses in the order of the requests.
    pub fn send(&self, requests: &[ApiRequest]) -> Result<Vec<ApiResponse>> {
        self.runtime.block_on(async {
            let responses =
                stream::iter(requests).map(|request| self.send_one(request)).buffered(MAX_CONCURRENT_REQUESTS);
            let responses: Vec<Result<ApiResponse>> = responses.collect().await;
            responses.into_iter().collect()
        })
    }

    /// Sends a single request. Several threads may do so at once.
    pub fn call(&self, request: &ApiRequest) -> Result<ApiResponse> {
        self.runtime.block_on(self.send_one(request))
    }

    async fn send_one(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let describe = || format!("{} {}", request.method, request.path);
        let body = if request.body.is_null() { Vec::new() } else { request.body.to_string().into_bytes() };
        let http_request = Request::builder()
            .method(request.method)
            .uri(&request.path)
            .header("content-type", request.content_type)
            .body(Body::from(body))
            .with_context(describe)?;
        let response = self.client.send(http_request).await.with_context(describe)?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.with_context(describe)?.to_bytes();
        Ok(ApiResponse { status, body: serde_json::from_slice(&body).unwrap_or(Value::Null) })
    }
}
