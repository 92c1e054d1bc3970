//! `POST /mutate`: a body in, an `AdmissionReview` out, within all limits.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Response, header};
use tokio::time::Instant;

use super::refusal::Refusal;
use super::router::{AppState, is_json};
use super::{deadline, metrics};
use crate::webhook::admission::{Outcome, Reviewed};

/// Answers one request.
pub async fn mutate(State(state): State<Arc<AppState>>, request: Request) -> Response<Body> {
    let started = Instant::now();
    let _present = state.metrics.request();
    match answer(&state, request, started).await {
        Ok(reviewed) => {
            let took = started.elapsed();
            state.metrics.answered(&reviewed.tally, took);
            log(&reviewed, took.as_micros());
            let mut response = Response::new(Body::from(reviewed.body));
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            response
        }
        Err(refusal) => state.refuse(&refusal),
    }
}

async fn answer(state: &AppState, request: Request, started: Instant) -> Result<Reviewed, Refusal> {
    if !is_json(request.headers()) {
        return Err(Refusal::NotJson);
    }
    let end = started + deadline::allowed(request.uri().query(), state.limits.request);
    let (body, permit) = state.budget.read(request.into_body(), &state.limits, end).await?;
    let reviewed = state.turns.review(body, permit, end).await?;
    if let (Some(accounts), Some(account)) = (&state.accounts, &reviewed.account) {
        accounts.wait(account, end).await?;
    }
    Ok(reviewed)
}

fn log(reviewed: &Reviewed, micros: u128) {
    let tally = &reviewed.tally;
    let code = tally.code.map(tracing::field::display);
    let (kind, operation, outcome) = (tally.kind, tally.operation, metrics::outcome(tally.outcome));
    if tally.outcome == Outcome::Rejected {
        tracing::info!(kind, operation, outcome, code, micros, "reviewed");
    } else {
        tracing::debug!(kind, operation, outcome, code, micros, "reviewed");
    }
}
