//! The state that all HTTPS request handlers share.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;

use super::body::BodyBudget;
use super::concurrency::ReviewLimiter;
use super::http_error::HttpError;
use super::limits::Limits;
use super::metrics::Metrics;

pub struct AppState {
    pub limits: Limits,
    pub body_budget: BodyBudget,
    pub limiter: ReviewLimiter,
    pub metrics: Arc<Metrics>,
}

impl AppState {
    /// Logs and counts the error, and returns its response.
    pub fn error_response(&self, error: &HttpError) -> Response<Body> {
        error.log();
        self.metrics.record_http_error(error.status());
        error.to_response()
    }
}
