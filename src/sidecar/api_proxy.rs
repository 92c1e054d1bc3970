//! The wrapper's door to a dkron that speaks TLS or wants credentials: a Unix socket in the shared volume. The wrapper has neither a
//! TLS library nor a Secret, and dkron's jobs, which run in the same container, are not to have one either.
//!
//! What comes in is looked up in [`LETS_THROUGH`]; what goes out is a new request without the other's headers and body. So whoever
//! connects may ask what the wrapper asks, and no more.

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

use super::LabelConfig;

/// What the wrapper asks of its dkron, and nothing else.
const LETS_THROUGH: [(Method, &str); 6] = [
    (Method::GET, "/health"),
    (Method::GET, "/v1/leader"),
    (Method::GET, "/v1/isleader"),
    (Method::GET, "/v1/members"),
    (Method::GET, "/v1/busy"),
    (Method::POST, "/v1/leave"),
];

/// Whoever may enter the directory may connect: the wrapper's user is the image's, and often not ours.
const MODE: u32 = 0o666;

/// dkron itself gives a leave up after 11 s.
const PATIENCE: Duration = Duration::from_secs(20);

/// Serves for ever.
pub(super) async fn serve(config: LabelConfig) {
    let config = Arc::new(config);
    let router = Router::new().fallback(pass_on).with_state(Arc::clone(&config));
    loop {
        match bind(&config.door) {
            Ok(listener) => drop(axum::serve(listener, router.clone()).await),
            Err(error) => {
                tracing::error!(path = %config.door.display(), %error, "no door to dkron: cannot bind, so the wrapper cannot ask it; is the volume writable?");
            }
        }
        sleep(config.pace.retry).await;
    }
}

/// In the place of what an earlier life of this container has left there.
fn bind(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(MODE))?;
    Ok(listener)
}

async fn pass_on(State(config): State<Arc<LabelConfig>>, request: Request) -> Response {
    let (method, asked) = (request.method(), request.uri());
    // A query would be another question.
    let known = LETS_THROUGH.iter().find(|(may, path)| may == method && *path == asked.path());
    let Some((method, path)) = known.filter(|_| asked.query().is_none()) else {
        return (StatusCode::FORBIDDEN, "this door is for the wrapper's questions only\n").into_response();
    };
    match timeout(PATIENCE, config.dkron.send(method.clone(), path)).await {
        Ok(Ok(answer)) => {
            let (head, body) = answer.into_parts();
            let mut response = (head.status, Body::new(body)).into_response();
            response.headers_mut().extend(head.headers.get(CONTENT_TYPE).map(|kind| (CONTENT_TYPE, kind.clone())));
            response
        }
        Ok(Err(error)) => (StatusCode::BAD_GATEWAY, format!("{error}\n")).into_response(),
        Err(_) => (StatusCode::BAD_GATEWAY, "dkron does not answer\n").into_response(),
    }
}
