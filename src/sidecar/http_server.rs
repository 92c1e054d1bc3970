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
use k8s_openapi::jiff::Timestamp;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use super::metrics::Metrics;
use super::wrapper_client::{self, WrapperResponse};
use super::{SidecarConfig, api_server};
use crate::common::names::path;
use crate::common::{metrics, probe_server};
use crate::job_runs::overview::response::{JobsStatus, TokenProblem};

/// What the routes for metrics and status read.
#[derive(Clone)]
struct Reports {
    metrics: Arc<Metrics>,
    status: watch::Receiver<JobsStatus>,
    is_leader: watch::Receiver<bool>,
    kube_config: Arc<kube::Config>,
}

impl Reports {
    fn token_problem(&self) -> Option<TokenProblem> {
        // A sidecar that runs outside a pod has other credentials.
        self.kube_config.auth_info.token_file.as_ref()?;
        let Some(claims) = api_server::read_claims(&self.kube_config) else { return Some(TokenProblem::Missing) };
        let expires_at = Timestamp::from_second(claims.expires_at.into()).ok()?;
        claims.is_overdue(Timestamp::now()).then_some(TokenProblem::NotRenewed { expires_at })
    }
}

/// What the readiness route reads.
struct Readiness {
    config: SidecarConfig,
    /// Locked while the wrapper is being asked. Concurrent probes share one request, so that a client of this port
    /// cannot make the sidecar take up the wrapper's connections.
    latest: Mutex<Option<ReadinessAnswer>>,
}

struct ReadinessAnswer {
    asked_at: Instant,
    status: StatusCode,
    text: String,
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
    let reports = Reports { metrics, status, is_leader, kube_config: Arc::new(config.kube_config.clone()) };
    let port = config.port;
    let retry_delay = config.timing.retry_delay;
    let router = Router::new()
        .route(path::READYZ, get(get_readiness).with_state(Arc::new(Readiness { config, latest: Mutex::default() })))
        .route(path::METRICS, get(get_metrics).with_state(reports.clone()))
        .route(path::JOBS_STATUS, get(get_jobs_status).with_state(reports));
    // `[::]` accepts both IPv6 and IPv4. `0.0.0.0` is the fallback for nodes without IPv6.
    let addresses = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))];
    loop {
        match TcpListener::bind(addresses.as_slice()).await {
            Ok(listener) => match probe_server::serve(listener, router).await {},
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

async fn get_readiness(State(readiness): State<Arc<Readiness>>) -> Response {
    let arrived_at = Instant::now();
    let mut latest = readiness.latest.lock().await;
    let answer = match latest.take().filter(|answer| answer.asked_at > arrived_at) {
        Some(answer) => answer,
        None => ask_wrapper(&readiness.config).await,
    };
    let answer = latest.insert(answer);
    (answer.status, answer.text.clone()).into_response()
}

async fn ask_wrapper(config: &SidecarConfig) -> ReadinessAnswer {
    let asked_at = Instant::now();
    let unready = |text| ReadinessAnswer { asked_at, status: StatusCode::SERVICE_UNAVAILABLE, text };
    match wrapper_client::get(config, path::PROBE_READY).await {
        Ok(WrapperResponse { status: 200, body }) => {
            ReadinessAnswer { asked_at, status: StatusCode::OK, text: format!("{body}\n") }
        }
        Ok(WrapperResponse { status, body }) => unready(format!("wrapper answers {status}: {body}\n")),
        Err(error) => unready(format!("wrapper: {error}\n")),
    }
}

async fn get_jobs_status(State(reports): State<Reports>) -> Response {
    if !*reports.is_leader.borrow() {
        return (StatusCode::SERVICE_UNAVAILABLE, "this server is not the leader\n").into_response();
    }
    let mut status = reports.status.borrow().clone();
    status.token_problem = reports.token_problem();
    match serde_json::to_string(&status) {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn get_metrics(State(reports): State<Reports>) -> Response {
    reports.metrics.set_token_problem(reports.token_problem().is_some());
    reports.metrics.set_jobs_status(&reports.status.borrow());
    metrics::to_response(&reports.metrics.registry)
}
