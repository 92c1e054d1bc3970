//! Reads request bodies within a size limit, a deadline, and a memory budget that all requests share.
//!
//! A large body is not read until the budget has room for all of it.

use std::sync::Arc;

use axum::body::Body;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::Limits;
use super::http_error::HttpError;

/// A request body's share of the `BodyBudget`, held as one semaphore permit per byte. Dropping it returns the bytes to
/// the budget.
pub type BodyPermit = OwnedSemaphorePermit;

/// The memory that is available for large request bodies.
pub struct BodyBudget(Arc<Semaphore>);

impl BodyBudget {
    pub fn new(bytes: u32) -> Self {
        Self(Arc::new(Semaphore::new(bytes as usize)))
    }

    /// Reserves memory for `body` from the shared budget, and reads the body to the end. Requests get their
    /// reservations in the order in which they arrive.
    ///
    /// # Errors
    /// Fails as soon as the declared or actual size exceeds the limit, if the reservation or the read times out, or if
    /// the body is cut off.
    pub async fn read(
        &self,
        body: Body,
        limits: &Limits,
        deadline: Instant,
    ) -> Result<(Vec<u8>, BodyPermit), HttpError> {
        let reservation = bytes_to_reserve(body.size_hint().exact(), limits)?;
        let permit = timeout_at(deadline, Arc::clone(&self.0).acquire_many_owned(reservation)).await;
        let Ok(Ok(mut permit)) = permit else { return Err(HttpError::BodyBudgetExhausted) };
        let read_deadline = deadline.min(Instant::now() + limits.body_read_timeout);
        let bytes = timeout_at(read_deadline, collect(body, limits.max_body_bytes))
            .await
            .unwrap_or(Err(HttpError::BodyTimeout))?;
        // Return the part of the reservation that the body did not use.
        drop(permit.split(permit.num_permits().saturating_sub(bytes.len())));
        Ok((bytes, permit))
    }
}

/// Returns how many bytes of the memory budget to reserve before reading a body. A body of unknown length reserves the
/// maximum body size up front. If reservations grew during reading instead, requests could deadlock, each waiting for
/// memory that another one holds.
fn bytes_to_reserve(content_length: Option<u64>, limits: &Limits) -> Result<u32, HttpError> {
    match content_length.map_or(Ok(limits.max_body_bytes), u32::try_from) {
        Ok(length) if length <= limits.small_body_bytes.min(limits.max_body_bytes) => Ok(0),
        Ok(length) if length <= limits.max_body_bytes => Ok(length),
        _ => Err(HttpError::BodyTooLarge(limits.max_body_bytes)),
    }
}

async fn collect(mut body: Body, max_bytes: u32) -> Result<Vec<u8>, HttpError> {
    let expected = body.size_hint().exact().and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
    let mut bytes = Vec::with_capacity(expected.min(max_bytes as usize));
    while let Some(frame) = body.frame().await {
        // Copy the frame's data instead of keeping the frame. A frame points into the connection's read buffer, so
        // keeping it would stop the connection from reusing that buffer.
        let Ok(data) = frame.map_err(|_| HttpError::IncompleteBody)?.into_data() else { continue };
        if data.len() > max_bytes as usize - bytes.len() {
            return Err(HttpError::BodyTooLarge(max_bytes));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn accepts_a_body_up_to_the_limit() {
        let budget = BodyBudget::new(10);
        let limits = Limits { max_body_bytes: 5, ..Limits::default() };
        let read = async |text: &'static str| {
            let deadline = Instant::now() + Duration::from_secs(1);
            budget.read(Body::from(text), &limits, deadline).await.map(|(bytes, _)| bytes)
        };
        assert_eq!(read("12345").await.unwrap(), b"12345");
        assert_eq!(read("123456").await, Err(HttpError::BodyTooLarge(5)));
        assert_eq!(read("").await.unwrap(), b"");
        assert_eq!(
            collect(Body::from("123456"), 5).await,
            Err(HttpError::BodyTooLarge(5)),
            "the limit also applies while reading"
        );
    }

    #[test]
    fn reserves_memory_only_for_large_bodies_and_unknown_lengths() {
        let limits = Limits { max_body_bytes: 1_000, small_body_bytes: 10, ..Limits::default() };
        assert_eq!(bytes_to_reserve(Some(0), &limits), Ok(0));
        assert_eq!(bytes_to_reserve(Some(10), &limits), Ok(0));
        assert_eq!(bytes_to_reserve(Some(11), &limits), Ok(11));
        assert_eq!(bytes_to_reserve(Some(1_000), &limits), Ok(1_000));
        assert_eq!(bytes_to_reserve(None, &limits), Ok(1_000));
        for too_large in [1_001, u64::from(u32::MAX) + 1, u64::MAX] {
            assert_eq!(bytes_to_reserve(Some(too_large), &limits), Err(HttpError::BodyTooLarge(1_000)));
        }
        let tiny = Limits { max_body_bytes: 5, small_body_bytes: 10, ..Limits::default() };
        assert_eq!(bytes_to_reserve(Some(6), &tiny), Err(HttpError::BodyTooLarge(5)));
    }

    #[tokio::test]
    async fn fails_at_the_deadline_if_the_budget_is_exhausted() {
        let budget = BodyBudget::new(100);
        let limits = Limits { max_body_bytes: 100, small_body_bytes: 0, ..Limits::default() };
        let deadline = || Instant::now() + Duration::from_millis(20);
        let read = async |length: usize| budget.read(Body::from(vec![b' '; length]), &limits, deadline()).await;
        // A body of unknown length reserves the whole budget, and then keeps only the 40 bytes that it needs.
        let chunked = Body::from_stream(futures_util::stream::iter([Ok::<_, std::io::Error>(vec![b' '; 40])]));
        let first = budget.read(chunked, &limits, deadline()).await.unwrap();
        assert_eq!(read(61).await.unwrap_err(), HttpError::BodyBudgetExhausted);
        let second = read(60).await.unwrap();
        assert_eq!(read(1).await.unwrap_err(), HttpError::BodyBudgetExhausted);
        drop((first, second));
        assert!(read(100).await.is_ok());
    }
}
