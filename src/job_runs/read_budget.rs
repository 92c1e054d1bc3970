//! Limits the time that dkron spends on listing executions for the sidecar. It scans its whole store for each job.
//! Does no I/O.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// The number of seconds that dkron may spend at once. It lets a new leader read the executions of hundreds of jobs.
const CAPACITY: f64 = 5.0;

/// The time that dkron may still spend. It is a token bucket.
pub struct Budget {
    share: f64,
    seconds: f64,
    refilled_at: Timestamp,
}

impl Budget {
    /// A full budget, which refills by `share` seconds per second.
    pub fn new(share: f64, now: Timestamp) -> Self {
        Self { share, seconds: CAPACITY, refilled_at: now }
    }

    /// Whether another request may be sent.
    pub fn is_available(&mut self, now: Timestamp) -> bool {
        self.refill(now) > 0.0
    }

    /// Whether a request may be sent that can be done without. Such requests leave half of the budget to the others.
    pub fn has_spare(&mut self, now: Timestamp) -> bool {
        self.refill(now) > CAPACITY / 2.0
    }

    fn refill(&mut self, now: Timestamp) -> f64 {
        let earned = now.duration_since(self.refilled_at).as_secs_f64().max(0.0) * self.share;
        self.seconds = (self.seconds + earned).min(CAPACITY);
        self.refilled_at = now;
        self.seconds
    }

    /// Charges the duration of a request. The debt is limited, because a request that took very long was waiting
    /// rather than working, and must not pause the reads for an hour.
    pub fn charge(&mut self, duration: SignedDuration) {
        self.seconds = (self.seconds - duration.as_secs_f64().max(0.0)).max(-0.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_take_their_share_of_an_hour() {
        let request = SignedDuration::from_millis(12);
        let mut budget = Budget::new(0.006, Timestamp::UNIX_EPOCH);
        let mut spent = SignedDuration::ZERO;
        for minute in 0..=60 {
            while budget.is_available(Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minute)) {
                budget.charge(request);
                spent += request;
            }
        }
        assert_eq!(spent.as_secs(), 26);
    }
}
