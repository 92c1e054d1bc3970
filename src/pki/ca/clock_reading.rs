//! A point in time, read from both the wall clock and the monotonic clock.

use std::time::{Instant, SystemTime};

#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// The wall-clock time, which is used to check the validity periods of certificates. It may be wrong, and may jump
    /// when the clock is set.
    pub wall: SystemTime,
    /// The monotonic time, which is used to measure elapsed time because it never jumps.
    pub monotonic: Instant,
}

impl ClockReading {
    pub fn now() -> Self {
        Self { wall: SystemTime::now(), monotonic: Instant::now() }
    }
}
