//! The API proxy: a Unix socket in the shared volume, through which the wrapper calls a dkron that needs TLS or
//! credentials.
//!
//! The wrapper has no TLS library. It is not given the sidecar's credentials either, because dkron's jobs run in the same
//! container and could read them. Jobs can also connect to this socket, so the proxy only accepts [`ALLOWED_REQUESTS`],
//! only for the servers of this cluster, and it sends dkron a new request without the caller's headers or body.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use percent_encoding::percent_decode;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::SidecarConfig;
use super::stateful_set::Snapshot;
use crate::common::names::header;
use crate::dkron::DkronError;
use crate::dkron::direct::DkronApi;
use crate::dkron::direct::observed::{basic_authorization, is_rejection, sensitive_header};

/// The only requests that the proxy forwards to dkron. They are the ones that the wrapper needs to send.
const ALLOWED_REQUESTS: [(Method, &str); 6] = [
    (Method::GET, "/health"),
    (Method::GET, "/v1/leader"),
    (Method::GET, "/v1/isleader"),
    (Method::GET, "/v1/members"),
    (Method::GET, "/v1/busy"),
    (Method::POST, "/v1/leave"),
];

/// The permissions of the sidecar's sockets, which let any user with access to the directory connect. This is needed
/// because the wrapper runs as the dkron image's user, which often differs from the sidecar's.
const SOCKET_MODE: u32 = 0o666;

/// How long the proxy waits for dkron's response. This is longer than the 11 s after which dkron itself gives up on
/// `/v1/leave`.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(20);

struct Proxy {
    dkron: DkronApi,
    snapshots: watch::Receiver<Option<Snapshot>>,
}

/// Serves the API proxy on its Unix socket forever, and retries if the socket cannot be bound.
pub(super) async fn serve(config: SidecarConfig, snapshots: watch::Receiver<Option<Snapshot>>) {
    let proxy = Arc::new(Proxy { dkron: config.dkron.clone(), snapshots });
    let router = Router::new().fallback(forward).with_state(proxy);
    loop {
        match bind(&config.proxy_socket) {
            Ok(listener) => drop(axum::serve(listener, router.clone()).await),
            Err(error) => {
                tracing::error!(
                    path = %config.proxy_socket.display(),
                    %error,
                    "failed to bind the API proxy socket, so the wrapper cannot reach the dkron API; \
                     check that the volume is writable"
                );
            }
        }
        sleep(config.timing.retry_delay).await;
    }
}

/// Binds the socket, replacing any file that a previous run of this container left at `path`.
pub(super) fn bind(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(SOCKET_MODE))?;
    Ok(listener)
}

async fn forward(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let uri = request.uri();
    let allowed = ALLOWED_REQUESTS.iter().find(|(method, path)| method == request.method() && *path == uri.path());
    // Reject any request with a query string, even for an allowed path, because the wrapper never sends one.
    let Some(((method, path), dkron)) = allowed.filter(|_| uri.query().is_none()).zip(proxy.target(&request)) else {
        return (StatusCode::FORBIDDEN, "the API proxy only forwards the requests that the wrapper needs\n")
            .into_response();
    };
    let login = request.headers().get(header::LOGIN).and_then(login_to_authorization);
    match timeout(UPSTREAM_TIMEOUT, send(&dkron, method, path, login)).await {
        Ok(Ok(upstream)) => {
            let (parts, body) = upstream.into_parts();
            let mut response = (parts.status, Body::new(body)).into_response();
            response.headers_mut().extend(parts.headers.get(CONTENT_TYPE).map(|value| (CONTENT_TYPE, value.clone())));
            response
        }
        Ok(Err(error)) => (StatusCode::BAD_GATEWAY, format!("{error}\n")).into_response(),
        Err(_) => (StatusCode::BAD_GATEWAY, "the request to dkron timed out\n").into_response(),
    }
}

impl Proxy {
    /// Returns the dkron that a request is for. Another server can only be read, and only if it belongs to this cluster.
    fn target(&self, request: &Request) -> Option<DkronApi> {
        let Some(peer) = request.headers().get(header::PEER) else { return Some(self.dkron.clone()) };
        let ip = peer.to_str().ok()?.parse().ok()?;
        let is_server = self.snapshots.borrow().as_ref()?.server_ips.contains(&ip);
        (is_server && request.method() == Method::GET).then(|| self.dkron.for_peer(ip))
    }
}

/// Sends the request. If dkron rejects the sidecar's credentials but accepts `login`, the sidecar uses that from then on.
async fn send(
    dkron: &DkronApi,
    method: &Method,
    path: &str,
    login: Option<HeaderValue>,
) -> Result<hyper::Response<Incoming>, DkronError> {
    let response = dkron.send(method.clone(), path).await?;
    let Some(login) = login.filter(|_| is_rejection(response.status().as_u16())) else { return Ok(response) };
    let response = dkron.with_authorization(login.clone()).send(method.clone(), path).await?;
    if dkron.peer.is_none() && !is_rejection(response.status().as_u16()) {
        dkron.observed.set_authorization(login);
    }
    Ok(response)
}

fn login_to_authorization(encoded: &HeaderValue) -> Option<HeaderValue> {
    let login: Vec<u8> = percent_decode(encoded.as_bytes()).collect();
    sensitive_header(&basic_authorization(login)).ok()
}
