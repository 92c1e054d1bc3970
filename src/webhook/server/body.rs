//! Reads a body, at most so much and until then. Whoever wants to send a large one waits until there is memory for all of it.

use std::sync::Arc;

use axum::body::Body;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::Limits;
use super::refusal::Refusal;

/// Memory for one body, a permit a byte; given back when dropped.
pub type BodyPermit = OwnedSemaphorePermit;

/// Memory for all bodies.
pub struct BodyBudget(Arc<Semaphore>);

impl BodyBudget {
    /// So many bytes.
    pub fn new(bytes: u32) -> Self {
        Self(Arc::new(Semaphore::new(size(bytes))))
    }

    /// Waits for memory, in the order of asking, and reads `body` to its end.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`] as soon as more than the limit was announced or came; [`Refusal::NoRoom`] or [`Refusal::SlowBody`] where
    /// time is over; [`Refusal::BrokenBody`] where the end never comes.
    pub async fn read(&self, body: Body, limits: &Limits, deadline: Instant) -> Result<(Vec<u8>, BodyPermit), Refusal> {
        let permits = wanted(body.size_hint().exact(), limits)?;
        let permit = timeout_at(deadline, Arc::clone(&self.0).acquire_many_owned(permits)).await;
        let Ok(Ok(mut permit)) = permit else { return Err(Refusal::NoRoom) };
        let end = deadline.min(Instant::now() + limits.body_read);
        let bytes = timeout_at(end, collect(body, limits.body)).await.unwrap_or(Err(Refusal::SlowBody))?;
        drop(permit.split(permit.num_permits().saturating_sub(bytes.len())));
        Ok((bytes, permit))
    }
}

/// How much memory a body takes before its first byte is read. One of unknown length takes the most that it may become:
/// growing later could leave all of them waiting for each other.
fn wanted(announced: Option<u64>, limits: &Limits) -> Result<u32, Refusal> {
    match announced.map_or(Ok(limits.body), u32::try_from) {
        Ok(length) if length <= limits.small_body.min(limits.body) => Ok(0),
        Ok(length) if length <= limits.body => Ok(length),
        _ => Err(Refusal::TooLarge(limits.body)),
    }
}

async fn collect(mut body: Body, most: u32) -> Result<Vec<u8>, Refusal> {
    let expected = body.size_hint().exact().and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
    let mut bytes = Vec::with_capacity(expected.min(size(most)));
    while let Some(frame) = body.frame().await {
        // Each frame is a part of the connection's buffer; copying it lets the connection use the buffer again.
        let Ok(data) = frame.map_err(|_| Refusal::BrokenBody)?.into_data() else { continue };
        if data.len() > size(most) - bytes.len() {
            return Err(Refusal::TooLarge(most));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

fn size(bytes: u32) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_body_may_be_as_large_as_the_limit_and_no_larger() {
        let (budget, limits) = (BodyBudget::new(10), Limits { body: 5, ..Limits::default() });
        let read = async |text: &'static str| {
            let soon = Instant::now() + Duration::from_secs(1);
            budget.read(Body::from(text), &limits, soon).await.map(|(bytes, _)| bytes)
        };
        assert_eq!(read("12345").await.unwrap(), b"12345");
        assert_eq!(read("123456").await, Err(Refusal::TooLarge(5)));
        assert_eq!(read("").await.unwrap(), b"");
        assert_eq!(collect(Body::from("123456"), 5).await, Err(Refusal::TooLarge(5)), "whatever was announced");
    }

    #[test]
    fn memory_is_wanted_for_large_and_unknown_bodies_only() {
        let limits = Limits { body: 1_000, small_body: 10, ..Limits::default() };
        assert_eq!(wanted(Some(0), &limits), Ok(0));
        assert_eq!(wanted(Some(10), &limits), Ok(0));
        assert_eq!(wanted(Some(11), &limits), Ok(11));
        assert_eq!(wanted(Some(1_000), &limits), Ok(1_000));
        assert_eq!(wanted(None, &limits), Ok(1_000));
        for beyond in [1_001, u64::from(u32::MAX) + 1, u64::MAX] {
            assert_eq!(wanted(Some(beyond), &limits), Err(Refusal::TooLarge(1_000)));
        }
        let tiny = Limits { body: 5, small_body: 10, ..Limits::default() };
        assert_eq!(wanted(Some(6), &tiny), Err(Refusal::TooLarge(5)));
    }

    #[tokio::test]
    async fn who_finds_no_memory_waits_for_the_deadline_and_no_longer() {
        let (budget, limits) = (BodyBudget::new(100), Limits { body: 100, small_body: 0, ..Limits::default() });
        let soon = || Instant::now() + Duration::from_millis(20);
        let read = async |length: usize| budget.read(Body::from(vec![b' '; length]), &limits, soon()).await;
        // Of unknown length: it takes all that there is, and keeps what it needs.
        let unknown = Body::from_stream(futures_util::stream::iter([Ok::<_, std::io::Error>(vec![b' '; 40])]));
        let first = budget.read(unknown, &limits, soon()).await.unwrap();
        assert_eq!(read(61).await.unwrap_err(), Refusal::NoRoom);
        let second = read(60).await.unwrap();
        assert_eq!(read(1).await.unwrap_err(), Refusal::NoRoom);
        drop((first, second));
        assert!(read(100).await.is_ok());
    }
}
