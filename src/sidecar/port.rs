//! The label updater's own port: readiness, which is the wrapper's, and metrics.
//!
//! A pod counts as ready only while all its containers are, so the wrapper's answer, which says whether the server takes
//! part, becomes the pod's without touching the probes that the user gave dkron.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::LabelConfig;
use super::metrics::{self, Metrics};
use super::neighbours;
use crate::common::names::path;

/// Serves for ever. A port that cannot be bound, perhaps one of the node that another pod still holds, is tried again: the label
/// matters more than this port.
pub(super) async fn serve(config: LabelConfig, metrics: Arc<Metrics>) {
    let (port, pause) = (config.port, config.pace.retry);
    let router = Router::new()
        .route(path::READYZ, get(readiness).with_state(Arc::new(config)))
        .route(path::METRICS, get(text).with_state(metrics));
    // All addresses of both families where the node has both.
    let places = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))];
    loop {
        match TcpListener::bind(places.as_slice()).await {
            Ok(listener) => drop(axum::serve(listener, router.clone()).await),
            Err(error) => {
                tracing::error!(port, %error, "no readiness and no metrics: cannot bind; free the port, or set --label-port");
            }
        }
        sleep(pause).await;
    }
}

async fn readiness(State(config): State<Arc<LabelConfig>>) -> Response {
    match neighbours::wrapper(&config, path::PROBE_READY).await {
        Ok((200, text)) => format!("{text}\n").into_response(),
        Ok((status, text)) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("wrapper answers {status}: {text}\n")).into_response()
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("wrapper: {error}\n")).into_response(),
    }
}

async fn text(State(metrics): State<Arc<Metrics>>) -> Response {
    match metrics.text() {
        Ok(text) => ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
