//! A client that sends raw HTTP requests to the API server. Unlike kubectl, it sends each request exactly as given, and
//! can send many at once.

use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use hyper::Request;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::kubectl::Kubectl;

const MAX_CONCURRENT_REQUESTS: usize = 16;

/// Longer than the API server's own limit for a request, which is one minute.
const TIMEOUT: Duration = Duration::from_secs(70);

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

/// A blocking API client for one user. It does not use the crate `kube`, because the wrapper's unit tests would then
/// have to compile all Kubernetes types.
pub struct ApiClient {
    runtime: Runtime,
    client: Client<HttpsConnector<HttpConnector>, String>,
    server: String,
    token: Option<String>,
}

impl ApiClient {
    /// Creates a client that uses the kubeconfig of `kubectl`.
    pub fn for_user_of(kubectl: &Kubectl) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let config = kubectl.config()?;
        let cluster = &config["clusters"][0]["cluster"];
        let user = &config["users"][0]["user"];
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let tls = HttpsConnectorBuilder::new().with_tls_config(tls_config(cluster, user)?);
        Ok(Self {
            runtime,
            client: Client::builder(TokioExecutor::new()).build(tls.https_only().enable_http1().wrap_connector(tcp)),
            server: field(cluster, "server")?.to_owned(),
            token: user["token"].as_str().map(str::to_owned),
        })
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
        tokio::time::timeout(TIMEOUT, self.exchange(request)).await.with_context(describe)?.with_context(describe)
    }

    async fn exchange(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let body = if request.body.is_null() { String::new() } else { request.body.to_string() };
        let mut head = Request::builder()
            .method(request.method)
            .uri(format!("{}{}", self.server, request.path))
            .header("content-type", request.content_type);
        if let Some(token) = &self.token {
            head = head.header("authorization", format!("Bearer {token}"));
        }
        let response = self.client.request(head.body(body)?).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        Ok(ApiResponse { status, body: serde_json::from_slice(&body).unwrap_or(Value::Null) })
    }
}

/// `cluster` and `user` are the entries of a kubeconfig.
fn tls_config(cluster: &Value, user: &Value) -> Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(field(cluster, "certificate-authority")?)?)?;
    let builder = ClientConfig::builder().with_root_certificates(roots);
    let Some(certificate) = user["client-certificate"].as_str() else { return Ok(builder.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_file(field(user, "client-key")?)?;
    Ok(builder.with_client_auth_cert(vec![CertificateDer::from_pem_file(certificate)?], key)?)
}

fn field<'a>(entry: &'a Value, name: &str) -> Result<&'a str> {
    entry[name].as_str().with_context(|| format!("the kubeconfig has no {name}"))
}
