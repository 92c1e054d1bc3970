//! HTTP requests to a pod through the API server's `pods/proxy` subresource.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use hyper::{Method, Response, StatusCode};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::Client;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::timeout;

use crate::cli::cluster::api_client::{ApiError, ApiResult, list_in};
use crate::common::diagnostics::API_ON_LOOPBACK;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::request::within;
use crate::common::names::{env, label, path, port};
use crate::common::protocol::diagnosis::Diagnosis;
use crate::common::protocol::state::WrapperState;
use crate::common::text::excerpt;
use crate::dkron::{DkronError, DkronTransport};
use crate::injection::Profile;

/// The timeout of a request to a pod through the API server's pod proxy. Without it, the API server would wait 30
/// seconds for a pod on a dead node.
pub const POD_TIMEOUT: Duration = Duration::from_secs(4);

/// How long dkron may take to begin its response. Listing thousands of jobs takes it many seconds.
const DKRON_TIMEOUT: Duration = Duration::from_secs(120);

const MAX_ERROR_BYTES: usize = 1024;

/// The size up to which the body of an error response is read.
const MAX_STATUS_BYTES: usize = 64 * 1024;

/// A client for one port of one pod.
pub struct PodProxy<'a> {
    client: &'a Client,
    namespace: String,
    pod: String,
    port: u16,
    wrapper_port: u16,
}

impl<'a> PodProxy<'a> {
    pub fn to_port(client: &'a Client, namespace: &str, pod: &str, port: u16) -> Self {
        Self { client, namespace: namespace.into(), pod: pod.into(), port, wrapper_port: port::WRAPPER }
    }

    pub fn new(client: &'a Client, pod: &Pod, port: u16) -> Self {
        let proxy = Self::to_port(client, pod.metadata.namespace(), pod.metadata.name(), port);
        Self { wrapper_port: pod.custom_port(env::WRAPPER_PORT).unwrap_or(port::WRAPPER), ..proxy }
    }

    /// Targets the sidecar in a server pod.
    pub fn to_sidecar(client: &'a Client, pod: &Pod) -> Self {
        Self::new(client, pod, pod.custom_port(env::SIDECAR_PORT).unwrap_or(port::SIDECAR))
    }

    /// Targets dkron's HTTP API in a server pod.
    pub fn to_dkron(client: &'a Client, pod: &Pod) -> Self {
        let plain_port = || Profile::of(pod).filter(|_| !pod.metadata.is_injected()).map(|profile| profile.http_port);
        Self::new(client, pod, pod.custom_port(env::DKRON_HTTP_PORT).or_else(plain_port).unwrap_or(port::DKRON_HTTP))
    }

    /// Sends a GET request to the pod.
    ///
    /// # Errors
    /// Fails if the API server or the pod returns an error status, or the request times out.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> ApiResult<T> {
        let result = timeout(POD_TIMEOUT, super::get(self.client, &self.url_path(path))).await;
        result.unwrap_or_else(|_| Err(ApiError { status: 0, message: format!("no response within {POD_TIMEOUT:?}") }))
    }

    /// Asks dkron itself. A follower answers 404.
    ///
    /// # Errors
    /// Fails if dkron does not answer, or needs a login.
    pub async fn is_leader(&self) -> ApiResult<bool> {
        match self.get::<IgnoredAny>("/v1/isleader").await {
            Err(error) if error.status == 404 => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// Asks the wrapper, which can lag behind dkron by a moment.
    pub async fn leads_according_to_wrapper(&self) -> bool {
        self.wrapper().get::<WrapperState>(path::STATE).await.is_ok_and(|state| state.leads)
    }

    fn wrapper(&self) -> Self {
        Self::to_port(self.client, &self.namespace, &self.pod, self.wrapper_port)
    }

    fn url_path(&self, path: &str) -> String {
        format!("/api/v1/namespaces/{}/pods/{}:{}/proxy{path}", self.namespace, self.pod, self.port)
    }

    /// Explains a response with HTTP 503, which comes from the API server if it cannot connect to the pod.
    async fn explain_unavailable(&self, body: Body) -> DkronError {
        let diagnosis = self.wrapper().get::<Diagnosis>(path::DIAGNOSIS).await;
        if diagnosis.is_ok_and(|diagnosis| diagnosis.settings.api_on_loopback) {
            return DkronError::Failed(format!(
                "--http-addr is a loopback address on {} ({API_ON_LOOPBACK}), so the API server cannot reach dkron; use \
                 kubectl port-forward with dkron's own API, or `dkron-ha jobs export -n {} --copy`",
                self.pod, self.namespace
            ));
        }
        let body = to_bytes(body, MAX_STATUS_BYTES).await.unwrap_or_default();
        let status: Status = serde_json::from_slice(&body).unwrap_or_default();
        let cause = status.message.map_or_else(|| String::from_utf8_lossy(&body), Into::into);
        DkronError::Failed(format!("dkron on {} is unavailable: {}", self.pod, excerpt(&cause, MAX_ERROR_BYTES)))
    }
}

/// Lists the server pods in the client's namespace.
///
/// # Errors
/// As for [`list_in`].
pub async fn list_servers(client: &Client) -> ApiResult<Vec<Pod>> {
    list_in(client, client.default_namespace(), label::SERVER_OF).await
}

impl DkronTransport for PodProxy<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        let path = self.url_path(path);
        let request =
            super::build_request(method, &path, json).map_err(|error| DkronError::Failed(error.to_string()))?;
        // dkron answers a request to run a job only when that run has ended.
        let limit = if path.ends_with("/run") { Duration::MAX } else { DKRON_TIMEOUT };
        let response = within(limit, self.client.send(request.map(Into::into))).await;
        let response = response.map_err(|error| DkronError::Failed(error.to_string()))?.map(Body::new);
        match response.status() {
            StatusCode::SERVICE_UNAVAILABLE => Err(self.explain_unavailable(response.into_body()).await),
            StatusCode::FORBIDDEN => reject_api_server_refusal(response).await,
            _ => Ok(response),
        }
    }
}

/// Fails if a response with HTTP 403 comes from the API server, whose message names the permission that the user lacks.
/// Passes on one that comes from dkron.
async fn reject_api_server_refusal(response: Response<Body>) -> Result<Response<Body>, DkronError> {
    let (head, body) = response.into_parts();
    let body = to_bytes(body, MAX_STATUS_BYTES).await.unwrap_or_default();
    match serde_json::from_slice(&body) {
        Ok(Status { reason: Some(reason), message: Some(message), .. }) if reason == "Forbidden" => {
            Err(DkronError::Failed(format!("Kubernetes refused the request: {}", excerpt(&message, MAX_ERROR_BYTES))))
        }
        _ => Ok(Response::from_parts(head, body.into())),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use serde_json::{Value, json};

    use super::*;
    use crate::dkron::Dkron;

    /// A client whose every request is answered with HTTP 403 and `body`.
    fn refusing_client(body: &Value) -> Client {
        let body = body.to_string();
        let respond = move |_| {
            let response = Response::builder().status(StatusCode::FORBIDDEN).body(Body::from(body.clone()));
            std::future::ready(Ok::<_, Infallible>(response.unwrap()))
        };
        Client::new(tower::service_fn(respond), "billing")
    }

    #[tokio::test]
    async fn a_refusal_by_kubernetes_names_the_permission_and_does_not_blame_dkron() {
        let message = r#"User "ann" cannot get resource "pods/proxy" in API group "" in the namespace "billing""#;
        let client = refusing_client(
            &json!({"apiVersion": "v1", "kind": "Status", "reason": "Forbidden", "code": 403, "message": message}),
        );
        let proxy = PodProxy::to_port(&client, "billing", "cron-0", port::DKRON_HTTP);
        let expected = DkronError::Failed(format!("Kubernetes refused the request: {message}"));
        assert_eq!(Dkron(&proxy).members().await.unwrap_err(), expected);
        assert_eq!(Dkron(&proxy).is_scheduler_running().await, Err(expected));
    }

    #[tokio::test]
    async fn a_refusal_by_dkron_stays_one_by_dkron() {
        let client = refusing_client(&json!({"message": "the token is not valid"}));
        let error =
            Dkron(&PodProxy::to_port(&client, "billing", "cron-0", port::DKRON_HTTP)).members().await.unwrap_err();
        assert_eq!(error.to_string(), "dkron answered GET /v1/members with 403 Forbidden");
    }
}
