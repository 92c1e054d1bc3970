//! The sidecar's HTTP server, for its readiness probe, its metrics and the status of the jobs.
//!
//! The sidecar reports the wrapper's readiness as its own. A pod is ready only while all its containers are, so the pod
//! is then ready only while the wrapper considers its dkron server a working member of the cluster. The probes that the
//! user gave the dkron container do not have to be changed for this.
//!
//! If dkron's API is closed to the network, the names of jobs are only served to a client that sends the pod's UID. That
//! takes the right to read the pod, and the API server's proxy forwards no credentials that could show more.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use k8s_openapi::jiff::Timestamp;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use super::job_metrics::without_job_series;
use super::metrics::Metrics;
use super::stateful_set::Snapshot;
use super::wrapper_client::{self, WrapperResponse};
use super::{SidecarConfig, api_server};
use crate::common::names::path;
use crate::common::{metrics, probe_server};
use crate::job_runs::overview::response::{JobsStatus, TokenProblem};

/// How long a request for the status waits for the list of jobs that a command has just changed.
const FRESH_LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// What the routes for metrics and status read.
#[derive(Clone)]
pub(super) struct Reports {
    pub metrics: Arc<Metrics>,
    pub status: watch::Sender<JobsStatus>,
    pub is_leader: watch::Receiver<bool>,
    pub snapshots: watch::Receiver<Option<Snapshot>>,
    pub kube_config: Arc<kube::Config>,
}

impl Reports {
    fn knows_pod_uid(&self, RawQuery(query): &RawQuery) -> bool {
        let Some(uid) = self.snapshots.borrow().as_ref().and_then(|snapshot| snapshot.pod.uid.clone()) else {
            return false;
        };
        let mut parameters = query.iter().flat_map(|query| query.split('&'));
        parameters.any(|parameter| parameter.split_once('=') == Some((path::POD_UID_PARAMETER, &uid)))
    }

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
pub(super) async fn serve(config: SidecarConfig, reports: Reports) {
    let port = config.port;
    let retry_delay = config.timing.retry_delay;
    let router = Router::new()
        .route(path::READYZ, get(get_readiness).with_state(Arc::new(Readiness { config, latest: Mutex::default() })))
        .route(path::METRICS, get(get_metrics).with_state(reports.clone()))
        .route(path::JOBS_CHANGED, post(post_jobs_changed).with_state(reports.clone()))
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

/// Makes the leader read the jobs at once. That is expensive for dkron, so not every client may ask for it.
async fn post_jobs_changed(State(reports): State<Reports>, query: RawQuery) -> StatusCode {
    if !reports.knows_pod_uid(&query) {
        return StatusCode::FORBIDDEN;
    }
    reports.status.send_modify(|status| status.changed_at = Some(Timestamp::now()));
    StatusCode::NO_CONTENT
}

async fn get_jobs_status(State(reports): State<Reports>, query: RawQuery) -> Response {
    if !*reports.is_leader.borrow() {
        return (StatusCode::SERVICE_UNAVAILABLE, "this server is not the leader\n").into_response();
    }
    let mut statuses = reports.status.subscribe();
    let _ = timeout(FRESH_LIST_TIMEOUT, statuses.wait_for(|status| !status.awaits_fresh_list())).await;
    let mut status = reports.status.borrow().clone();
    status.token_problem = reports.token_problem();
    if status.is_api_closed && !reports.knows_pod_uid(&query) {
        status = status.without_names();
    }
    match serde_json::to_string(&status) {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn get_metrics(State(reports): State<Reports>, query: RawQuery) -> Response {
    reports.metrics.set_token_problem(reports.token_problem().is_some());
    reports.metrics.set_jobs_status(&reports.status.borrow());
    let hides_names = reports.status.borrow().is_api_closed && !reports.knows_pod_uid(&query);
    let page = metrics::render(&reports.metrics.registry);
    metrics::to_response(if hides_names { page.map(|page| without_job_series(&page)) } else { page })
}
