//! Limits how many admission requests are processed ("reviewed") concurrently, moves large ones to a blocking thread,
//! and confines a panic to the request that caused it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::Limits;
use super::body::BodyPermit;
use super::http_error::HttpError;
use crate::webhook::admission::{ReviewResponse, Reviewer};

/// Passes admission requests to the `Reviewer` within the concurrency [`Limits`]. Small and large requests have
/// separate semaphores.
#[derive(Clone)]
pub struct ReviewLimiter {
    reviewer: Arc<dyn Reviewer>,
    small_permits: Arc<Semaphore>,
    large_permits: Arc<Semaphore>,
    /// A request body of at least this many bytes counts as large, and is processed on a blocking thread.
    large_threshold: usize,
}

impl ReviewLimiter {
    pub fn new(reviewer: Arc<dyn Reviewer>, limits: &Limits) -> Self {
        let new_semaphore = |limit: u32| Arc::new(Semaphore::new((limit as usize).min(Semaphore::MAX_PERMITS)));
        Self {
            reviewer,
            small_permits: new_semaphore(limits.max_small_reviews),
            large_permits: new_semaphore(limits.max_large_reviews),
            large_threshold: limits.large_review_bytes as usize,
        }
    }

    /// Waits for a concurrency permit, and passes the admission request in `body` to the `Reviewer`. `body_permit` is
    /// the body's share of the memory budget.
    ///
    /// # Errors
    /// Fails if the deadline passes while the request waits for a permit, or while a large request is being processed.
    /// Also fails if the reviewer fails or panics.
    pub async fn review(
        &self,
        body: Vec<u8>,
        body_permit: BodyPermit,
        deadline: Instant,
    ) -> Result<ReviewResponse, HttpError> {
        let is_large = body.len() >= self.large_threshold;
        let semaphore = if is_large { &self.large_permits } else { &self.small_permits };
        let Ok(Ok(review_permit)) = timeout_at(deadline, Arc::clone(semaphore).acquire_owned()).await else {
            return Err(HttpError::Overloaded);
        };
        if !is_large {
            return review_catching_panics(&*self.reviewer, &body);
        }
        let (reviewer, span) = (Arc::clone(&self.reviewer), tracing::Span::current());
        // A blocking task cannot be cancelled. If it outlives its request, it keeps the body's memory reservation and
        // the concurrency permit until it finishes.
        let task = tokio::task::spawn_blocking(move || {
            let result = span.in_scope(|| review_catching_panics(&*reviewer, &body));
            drop((body, body_permit, review_permit));
            result
        });
        match timeout_at(deadline, task).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(HttpError::Panicked),
            Err(_) => Err(HttpError::ReviewTimeout),
        }
    }
}

fn review_catching_panics(reviewer: &dyn Reviewer, body: &[u8]) -> Result<ReviewResponse, HttpError> {
    match catch_unwind(AssertUnwindSafe(|| reviewer.review(body))) {
        Ok(result) => result.map_err(HttpError::from),
        Err(_) => Err(HttpError::Panicked),
    }
}
