//! Which request goes where on the HTTPS port.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::Response;
use axum::routing::post;

use super::app_state::AppState;
use super::mutate;
use super::refusal::Refusal;
use crate::common::names::path;

/// The routes.
pub fn router(state: Arc<AppState>) -> Router {
    Router::new()
        .route(path::MUTATE, post(mutate::mutate))
        .method_not_allowed_fallback(not_a_post)
        .fallback(no_such_path)
        .with_state(state)
}

async fn not_a_post(State(state): State<Arc<AppState>>) -> Response<Body> {
    state.refuse(&Refusal::NotAPost)
}

async fn no_such_path(State(state): State<Arc<AppState>>) -> Response<Body> {
    state.refuse(&Refusal::NoSuchPath)
}
