//! Exponential backoff for repairing an object that another writer keeps changing.

use std::time::{Duration, Instant};

/// How many times the CA Secret or the `caBundle` may change within [`WINDOW`] before this replica starts to delay the
/// writes that repair it.
const CHANGES_WITHOUT_DELAY: usize = 4;
/// How long a change of the CA Secret or the `caBundle` counts towards delaying the next repair of it.
const WINDOW: Duration = Duration::from_secs(600);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Delays repairs of an object that another writer keeps changing. Holds the times of the object's recent changes.
#[derive(Clone, Debug, Default)]
pub struct RepairBackoff(Vec<Instant>);

impl RepairBackoff {
    pub fn record_change(&mut self, now: Instant) {
        self.0.retain(|change| now.duration_since(*change) < WINDOW);
        self.0.push(now);
    }

    /// Returns how much longer to wait before the next repair. The delay counts from the last change. It is zero for
    /// the first few changes, and then starts at 2 s and doubles with each further change.
    pub fn remaining_delay(&self, now: Instant) -> Duration {
        let recent_changes = self.0.iter().filter(|change| now.duration_since(**change) < WINDOW).count();
        let excess = recent_changes.saturating_sub(CHANGES_WITHOUT_DELAY);
        let Some(last_change) = self.0.last().filter(|_| excess > 0) else { return Duration::ZERO };
        let delay = Duration::from_secs(1 << excess.min(6)).min(MAX_DELAY);
        delay.saturating_sub(now.duration_since(*last_change))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_after_the_first_few_changes() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut backoff = RepairBackoff::default();
        let mut delays = Vec::new();
        for second in 0..12 {
            backoff.record_change(at(second));
            delays.push(backoff.remaining_delay(at(second)).as_secs());
        }
        assert_eq!(delays, [0, 0, 0, 0, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(backoff.remaining_delay(at(11 + 25)), Duration::from_secs(35));
        assert_eq!(backoff.remaining_delay(at(11 + 61)), Duration::ZERO);
    }

    #[test]
    fn old_changes_are_forgotten() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut backoff = RepairBackoff::default();
        (0..8).for_each(|second| backoff.record_change(at(second)));
        backoff.record_change(at(1_000));
        assert_eq!(backoff.remaining_delay(at(1_000)), Duration::ZERO);
    }
}
