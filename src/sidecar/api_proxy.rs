//! The API proxy: a Unix socket in the shared volume, through which the wrapper calls a dkron that needs TLS or
//! credentials.
//!
//! The wrapper has no TLS library. It has no credentials either, because dkron's jobs run in the same container and
//! could read them. Jobs can also connect to this socket, so the proxy only accepts [`ALLOWED_REQUESTS`], and it sends
//! dkron a new request without the caller's headers or body.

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
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use super::SidecarConfig;

/// The only requests that the proxy forwards to dkron. They are the ones that the wrapper needs to send.
const ALLOWED_REQUESTS: [(Method, &str); 6] = [
    (Method::GET, "/health"),
    (Method::GET, "/v1/leader"),
    (Method::GET, "/v1/isleader"),
    (Method::GET, "/v1/members"),
    (Method::GET, "/v1/busy"),
    (Method::POST, "/v1/leave"),
];

/// The permissions of the proxy's socket, which let any user with access to the directory connect. This is needed
/// because the wrapper runs as the dkron image's user, which often differs from the sidecar's.
const SOCKET_MODE: u32 = 0o666;

/// How long the proxy waits for dkron's response. This is longer than the 11 s after which dkron itself gives up on
/// `/v1/leave`.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves the API proxy on its Unix socket forever, and retries if the socket cannot be bound.
pub(super) async fn serve(config: SidecarConfig) {
    let config = Arc::new(config);
    let router = Router::new().fallback(forward).with_state(Arc::clone(&config));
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
fn bind(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(SOCKET_MODE))?;
    Ok(listener)
}

async fn forward(State(config): State<Arc<SidecarConfig>>, request: Request) -> Response {
    let uri = request.uri();
    let allowed = ALLOWED_REQUESTS.iter().find(|(method, path)| method == request.method() && *path == uri.path());
    // Reject any request with a query string, even for an allowed path, because the wrapper never sends one.
    let Some((method, path)) = allowed.filter(|_| uri.query().is_none()) else {
        return (StatusCode::FORBIDDEN, "the API proxy only forwards the requests that the wrapper needs\n")
            .into_response();
    };
    match timeout(UPSTREAM_TIMEOUT, config.dkron.send(method.clone(), path)).await {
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
