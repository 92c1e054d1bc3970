//! Random values for timeouts and identifiers.

use std::time::Duration;

/// Returns a random duration between `minimum` and twice `minimum`.
pub fn add_jitter(minimum: Duration) -> Duration {
    let micros = u64::try_from(minimum.as_micros()).unwrap_or(u64::MAX).max(1);
    minimum + Duration::from_micros(fastrand::u64(..micros))
}

/// Returns 128 random bits in the text format of a UUID.
pub fn uuid() -> String {
    let high = fastrand::u64(..);
    let low = fastrand::u64(..);
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        high >> 32,
        (high >> 16) & 0xffff,
        high & 0xffff,
        low >> 48,
        low & 0xffff_ffff_ffff
    )
}
