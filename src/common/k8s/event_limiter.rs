//! Limits how often the same Event is published. Without a limit, every pass of a control loop would publish the same
//! warnings again for as long as their cause lasts.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long to wait before an identical Event is published again. Kubernetes deletes an Event after an
/// hour, so a lasting warning has to be repeated before then.
pub const REPEAT_INTERVAL: Duration = Duration::from_secs(50 * 60);

/// Remembers when each recent Event was published.
#[derive(Default)]
pub struct EventLimiter {
    published_at: HashMap<String, Instant>,
}

impl EventLimiter {
    /// Whether the Event with this key has not been published within the repeat interval.
    pub fn is_due(&self, key: &str, now: Instant) -> bool {
        !self.published_at.get(key).is_some_and(|published_at| is_recent(*published_at, now))
    }

    /// Records that the API server has accepted the Event with this key. Also forgets the Events that were published
    /// more than `REPEAT_INTERVAL` ago.
    pub fn record_published(&mut self, key: String, now: Instant) {
        self.published_at.retain(|_, published_at| is_recent(*published_at, now));
        self.published_at.insert(key, now);
    }
}

fn is_recent(published_at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(published_at) < REPEAT_INTERVAL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_that_is_planned_every_two_minutes_is_published_every_fifty() {
        let start = Instant::now();
        let mut limiter = EventLimiter::default();
        let mut published = Vec::new();
        for minute in (0..=120).step_by(2) {
            let now = start + Duration::from_secs(minute * 60);
            if limiter.is_due("warning", now) {
                limiter.record_published("warning".into(), now);
                published.push(minute);
            }
        }
        assert_eq!(published, [0, 50, 100]);
    }

    #[test]
    fn an_event_stays_due_until_it_is_published() {
        let now = Instant::now();
        let mut limiter = EventLimiter::default();
        limiter.record_published("another".into(), now);
        assert!(limiter.is_due("warning", now));
        limiter.record_published("warning".into(), now);
        assert!(!limiter.is_due("warning", now));
    }
}
