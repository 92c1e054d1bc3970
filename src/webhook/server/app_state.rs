//! The state that all HTTPS request handlers share.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;

use super::accounts::Accounts;
use super::body::BodyBudget;
use super::limits::Limits;
use super::metrics::Metrics;
use super::refusal::Refusal;
use super::turn::Turns;

/// What answering a request needs.
pub struct AppState {
    /// Limits of a request.
    pub limits: Limits,
    /// Memory for bodies.
    pub budget: BodyBudget,
    /// Turns of the reviewer.
    pub turns: Turns,
    /// Accounts that there are, where somebody watches them.
    pub accounts: Option<Accounts>,
    /// Counters.
    pub metrics: Arc<Metrics>,
}

impl AppState {
    /// Counts, logs and answers a refusal.
    pub fn refuse(&self, refusal: &Refusal) -> Response<Body> {
        refusal.log();
        self.metrics.refused(refusal.status());
        refusal.response()
    }
}
