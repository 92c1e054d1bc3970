//! `POST /mutate`: a body in, an `AdmissionReview` out, within all limits.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Response, header};
use tokio::time::Instant;

use super::app_state::AppState;
use super::refusal::Refusal;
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

/// Whether the content type is JSON, with or without parameters.
fn is_json(headers: &HeaderMap) -> bool {
    headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.split(';').next())
        .is_some_and(|essence| essence.trim().eq_ignore_ascii_case("application/json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_told_by_the_type_whatever_its_parameters() {
        for (value, json) in [
            ("application/json", true),
            ("Application/JSON ; charset=utf-8", true),
            ("application/json-patch+json", false),
            ("text/plain; a=application/json", false),
            ("", false),
        ] {
            let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(value))]);
            assert_eq!(is_json(&headers), json, "{value}");
        }
        assert!(!is_json(&HeaderMap::new()));
    }
}
