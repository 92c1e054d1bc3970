//! The sidecar's HTTP server, for its readiness probe, its metrics and the status of the jobs.
//!
//! The sidecar reports the wrapper's readiness as its own. A pod is ready only while all its containers are, so the pod
//! is then ready only while the wrapper considers its dkron server a working member of the cluster. The probes that the
//! user gave the dkron container do not have to be changed for this.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;

use super::SidecarConfig;
use super::metrics::{self, Metrics};
use super::wrapper_client::{self, WrapperResponse};
use crate::common::names::path;
use crate::job_runs::status::JobsStatus;

/// What the routes for metrics and status read.
#[derive(Clone)]
struct Reports {
    metrics: Arc<Metrics>,
    status: watch::Receiver<JobsStatus>,
    is_leader: watch::Receiver<bool>,
}

/// Serves the sidecar's readiness, metrics and status routes forever. Binding the port can fail, for example with
/// `hostNetwork` while another pod still holds it. The bind is then retried and the sidecar keeps running, because
/// maintaining the leader label matters more than these endpoints.
pub(super) async fn serve(
    config: SidecarConfig,
    metrics: Arc<Metrics>,
    status: watch::Receiver<JobsStatus>,
    is_leader: watch::Receiver<bool>,
) {
    let reports = Reports { metrics, status, is_leader };
    let port = config.port;
    let retry_delay = config.timing.retry_delay;
    let router = Router::new()
        .route(path::READYZ, get(get_readiness).with_state(Arc::new(config)))
        .route(path::METRICS, get(get_metrics).with_state(reports.clone()))
        .route(path::JOBS_STATUS, get(get_jobs_status).with_state(reports));
    // `[::]` accepts both IPv6 and IPv4. `0.0.0.0` is the fallback for nodes without IPv6.
    let addresses = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))];
    loop {
        match TcpListener::bind(addresses.as_slice()).await {
            Ok(listener) => drop(axum::serve(listener, router.clone()).await),
            Err(error) => {
                tracing::error!(
                    port,
                    %error,
                    "failed to bind the port for the readiness probe and metrics; \
                     free the port, or set --label-port on the webhook"
                );
            }
        }
        sleep(retry_delay).await;
    }
}

async fn get_readiness(State(config): State<Arc<SidecarConfig>>) -> Response {
    match wrapper_client::get(&config, path::PROBE_READY).await {
        Ok(WrapperResponse { status: 200, body }) => format!("{body}\n").into_response(),
        Ok(WrapperResponse { status, body }) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("wrapper answers {status}: {body}\n")).into_response()
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("wrapper: {error}\n")).into_response(),
    }
}

async fn get_jobs_status(State(reports): State<Reports>) -> Response {
    if !*reports.is_leader.borrow() {
        return (StatusCode::SERVICE_UNAVAILABLE, "this server is not the leader\n").into_response();
    }
    match serde_json::to_string(&*reports.status.borrow()) {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn get_metrics(State(reports): State<Reports>) -> Response {
    reports.metrics.set_jobs_status(&reports.status.borrow());
    match reports.metrics.render() {
        Ok(text) => ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
