//! The admin port: plain HTTP for the kubelet's probes and for Prometheus.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::metrics::Metrics;
use super::phase::Phase;
use super::readiness::{NotReady, check_readiness};
use crate::common::names::path;
use crate::common::{metrics, probe_server};
use crate::pki::CertResolver;
use crate::pki::ca::TrustStatus;

/// The state that the admin port's handlers share.
pub struct AdminState {
    pub metrics: Arc<Metrics>,
    /// The certificate that is currently served.
    pub served: Arc<CertResolver>,
    /// The last observed state of the CA and the webhook configuration. `None` when running without Kubernetes.
    pub ca_status: Option<Arc<TrustStatus>>,
    pub phase: watch::Receiver<Phase>,
}

/// Serves the admin port until the future is dropped.
pub async fn run(listener: TcpListener, state: AdminState) -> Infallible {
    let router = Router::new()
        .route(path::HEALTHZ, get(|| async { "ok\n" }))
        .route(path::READYZ, get(get_readiness))
        .route(path::METRICS, get(get_metrics))
        .with_state(Arc::new(state));
    probe_server::serve(listener, router).await
}

impl AdminState {
    fn readiness(&self) -> Result<(), NotReady> {
        let webhook_config = self.ca_status.as_ref().map(|status| status.webhook_config());
        check_readiness(*self.phase.borrow(), &self.served.current(), webhook_config.as_deref(), SystemTime::now())
    }
}

async fn get_readiness(State(state): State<Arc<AdminState>>) -> Response {
    match state.readiness() {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

/// Updates the gauges that are computed at scrape time, and renders all metrics.
async fn get_metrics(State(state): State<Arc<AdminState>>) -> Response {
    state.metrics.set_readiness(state.readiness().err().map(|not_ready| not_ready.reason()));
    state.metrics.set_certificate_expiry(state.served.current().validity().not_after);
    if let Some(ca) = state.ca_status.as_ref().and_then(|status| status.ca_validity()) {
        state.metrics.set_ca_expiry(ca.not_after);
    }
    metrics::to_response(metrics::render(&state.metrics.registry))
}
