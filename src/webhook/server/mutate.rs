//! The handler for `POST /mutate`, which turns a request body into an `AdmissionReview` within the server's limits.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Response, header};
use tokio::time::Instant;
use tracing::field::Empty;
use tracing::{Instrument as _, error_span};

use super::app_state::AppState;
use super::http_error::HttpError;
use super::{deadline, metrics};
use crate::webhook::admission::{AdmissionResult, ReviewResponse};

pub async fn mutate(State(state): State<Arc<AppState>>, request: Request) -> Response<Body> {
    // The reviewer records the fields once it has parsed the body.
    respond(&state, request).instrument(error_span!("admission", uid = Empty, namespace = Empty, cluster = Empty)).await
}

async fn respond(state: &AppState, request: Request) -> Response<Body> {
    let started = Instant::now();
    let _gauge_guard = state.metrics.track_request();
    match handle(state, request, started).await {
        Ok(review) => {
            let duration = started.elapsed();
            state.metrics.record_review(&review.labels, duration);
            log_review(&review, duration.as_micros());
            let mut response = Response::new(Body::from(review.body));
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            response
        }
        Err(error) => state.error_response(&error),
    }
}

async fn handle(state: &AppState, request: Request, started: Instant) -> Result<ReviewResponse, HttpError> {
    if !is_json(request.headers()) {
        return Err(HttpError::UnsupportedContentType);
    }
    let deadline = started + deadline::request_timeout(request.uri().query(), state.limits.request_timeout);
    let (body, permit) = state.body_budget.read(request.into_body(), &state.limits, deadline).await?;
    state.limiter.review(body, permit, deadline).await
}

fn log_review(review: &ReviewResponse, micros: u128) {
    let labels = &review.labels;
    let code = labels.code.map(tracing::field::display);
    let kind = labels.kind;
    let operation = labels.operation;
    let outcome = metrics::outcome_label(labels.outcome);
    if labels.outcome == AdmissionResult::Rejected {
        tracing::info!(kind, operation, outcome, code, micros, "handled an admission request");
    } else {
        tracing::debug!(kind, operation, outcome, code, micros, "handled an admission request");
    }
}

/// Whether the content type is JSON, with or without parameters.
fn is_json(headers: &HeaderMap) -> bool {
    headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.split(';').next())
        .is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("application/json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_json_regardless_of_case_and_parameters() {
        for (value, expected) in [
            ("application/json", true),
            ("Application/JSON ; charset=utf-8", true),
            ("application/json-patch+json", false),
            ("text/plain; a=application/json", false),
            ("", false),
        ] {
            let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(value))]);
            assert_eq!(is_json(&headers), expected, "{value}");
        }
        assert!(!is_json(&HeaderMap::new()));
    }
}
