//! Random values for timeouts, node selection and identifiers.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

pub fn next_u64() -> u64 {
    // Every `RandomState` has different keys, so even the hash of no input differs from call to call.
    RandomState::new().build_hasher().finish()
}

/// Returns a random duration between `minimum` and twice `minimum`.
pub fn add_jitter(minimum: Duration) -> Duration {
    let micros = u64::try_from(minimum.as_micros()).unwrap_or(u64::MAX).max(1);
    minimum + Duration::from_micros(next_u64() % micros)
}

/// Returns 128 random bits in the text format of a UUID.
pub fn uuid() -> String {
    let high = next_u64();
    let low = next_u64();
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        high >> 32,
        (high >> 16) & 0xffff,
        high & 0xffff,
        low >> 48,
        low & 0xffff_ffff_ffff
    )
}

pub fn shuffle<T>(items: &mut [T]) {
    for index in (1..items.len()).rev() {
        let other = usize::try_from(next_u64() % (index as u64 + 1)).unwrap_or(0);
        items.swap(index, other);
    }
}
