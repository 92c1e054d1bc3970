//! The HTTP client for the wrapper in this pod, and for those of other pods.

use std::error::Error as _;
use std::io;
use std::iter::successors;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::SidecarConfig;
use crate::common::k8s::error::root_cause;

/// The size limit for the wrapper's responses. The largest is a page of its record of runs.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub(super) enum WrapperError {
    #[error("request to {address} timed out after {limit:?}")]
    TimedOut { address: SocketAddr, limit: Duration },
    #[error("failed to connect to {address}: {cause}")]
    Connect { address: SocketAddr, cause: String, is_refused: bool },
    #[error("HTTP request to {address} failed: {cause}")]
    Http { address: SocketAddr, cause: String },
}

impl WrapperError {
    /// Whether the pod has answered that nothing listens on the port.
    pub fn is_refused(&self) -> bool {
        matches!(self, Self::Connect { is_refused: true, .. })
    }
}

pub(super) struct WrapperResponse {
    pub status: u16,
    /// The trimmed body. It is empty if it is too large or cannot be read.
    pub body: String,
}

impl WrapperResponse {
    /// Returns `None` unless the request has succeeded, and the body can be parsed.
    pub fn json<T: DeserializeOwned>(&self) -> Option<T> {
        if self.status == 200 { serde_json::from_str(&self.body).ok() } else { None }
    }
}

/// Sends a GET request to this pod's wrapper.
pub(super) async fn get(config: &SidecarConfig, path: &str) -> Result<WrapperResponse, WrapperError> {
    request(config, Ipv4Addr::LOCALHOST.into(), Method::GET, path).await
}

/// Sends a request without a body to the wrapper of the pod with the address `ip`.
pub(super) async fn request(
    config: &SidecarConfig,
    ip: IpAddr,
    method: Method,
    path: &str,
) -> Result<WrapperResponse, WrapperError> {
    let address = SocketAddr::new(ip, config.wrapper_port);
    let exchange = async {
        let request = Request::builder().method(method).uri(format!("http://{address}{path}"));
        let request = request.body(Empty::<Bytes>::new());
        let request = request.map_err(|error| WrapperError::Http { address, cause: error.to_string() })?;
        let client = Client::builder(TokioExecutor::new()).pool_idle_timeout(None).build_http();
        let response = client.request(request).await.map_err(|error| {
            let cause = root_cause(&error);
            if error.is_connect() {
                let mut causes = successors(error.source(), |&cause| cause.source());
                let kind = causes.find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
                WrapperError::Connect { address, cause, is_refused: kind == Some(io::ErrorKind::ConnectionRefused) }
            } else {
                WrapperError::Http { address, cause }
            }
        })?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map(|body| String::from_utf8_lossy(&body.to_bytes()).trim().to_owned());
        Ok(WrapperResponse { status, body: body.unwrap_or_default() })
    };
    let limit = config.timing.local_request_timeout;
    timeout(limit, exchange).await.unwrap_or(Err(WrapperError::TimedOut { address, limit }))
}
