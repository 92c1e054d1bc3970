//! Unseeded random numbers for lags, pauses and the choice of an endpoint.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

/// Returns a number in `0..end`. `end` must not be zero.
pub fn below(end: usize) -> usize {
    usize::try_from(RandomState::new().build_hasher().finish() % end as u64).unwrap_or(0)
}

/// Returns a duration in `min..=max`.
pub fn between(min: Duration, max: Duration) -> Duration {
    let range_micros = usize::try_from(max.saturating_sub(min).as_micros()).unwrap_or(usize::MAX - 1);
    min + Duration::from_micros(below(range_micros + 1) as u64)
}
