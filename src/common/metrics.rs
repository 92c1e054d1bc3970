//! Registers and renders the Prometheus metrics of the webhook and the sidecar.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::{Metric, Registry};

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub(crate) fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    register_with(registry, name, help, M::default())
}

pub(crate) fn register_with<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

/// Renders all metrics in the `OpenMetrics` text format.
///
/// # Errors
/// Does not fail in practice, because it only writes to a `String`.
pub fn render(registry: &Registry) -> Result<String, std::fmt::Error> {
    let mut text = String::with_capacity(4 * 1024);
    encode(&mut text, registry)?;
    Ok(text)
}

/// The response to a request for `/metrics`.
pub(crate) fn to_response(page: Result<String, std::fmt::Error>) -> Response {
    match page {
        Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
