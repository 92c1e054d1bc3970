//! The routes of the HTTPS port.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::Response;
use axum::routing::post;

use super::app_state::AppState;
use super::http_error::HttpError;
use super::mutate;
use crate::common::names::path;

pub fn router(state: Arc<AppState>) -> Router {
    Router::new()
        .route(path::MUTATE, post(mutate::mutate))
        .method_not_allowed_fallback(method_not_allowed)
        .fallback(not_found)
        .with_state(state)
}

async fn method_not_allowed(State(state): State<Arc<AppState>>) -> Response<Body> {
    state.error_response(&HttpError::MethodNotAllowed)
}

async fn not_found(State(state): State<Arc<AppState>>) -> Response<Body> {
    state.error_response(&HttpError::NotFound)
}
