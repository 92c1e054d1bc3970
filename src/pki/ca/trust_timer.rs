//! Measures how long the webhook configuration has trusted a CA without interruption.

use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;

/// How long a new CA must be in the `caBundle` before replicas switch to it from a CA that is still trusted. The delay
/// is needed because the API server instances do not all see a changed webhook configuration at once.
pub const PROPAGATION_DELAY: Duration = Duration::from_secs(30);

/// Measures how long a CA has been in the `caBundle` without interruption. It tracks one CA at a time.
#[derive(Clone, Debug, Default)]
pub struct TrustTimer(Option<TrustedCa>);

#[derive(Clone, Debug)]
struct TrustedCa {
    certificate: CertificateDer<'static>,
    since: Instant,
}

impl TrustTimer {
    /// Records that `ca` is trusted at `now`, and returns whether it has been trusted for [`PROPAGATION_DELAY`]. The
    /// timer restarts if it was running for a different CA.
    pub fn record_trusted(&mut self, ca: &CertificateDer<'static>, now: Instant) -> bool {
        let running = self.0.take().filter(|trusted| trusted.certificate == *ca);
        let trusted = self.0.insert(running.unwrap_or_else(|| TrustedCa { certificate: ca.clone(), since: now }));
        now.duration_since(trusted.since) >= PROPAGATION_DELAY
    }

    /// Stops the timer, because the CA is not trusted at the moment.
    pub fn reset(&mut self) {
        self.0 = None;
    }

    /// Returns what is left of [`PROPAGATION_DELAY`], or `None` if the timer is not running.
    pub fn remaining(&self, now: Instant) -> Option<Duration> {
        let trusted = self.0.as_ref()?;
        Some(PROPAGATION_DELAY.saturating_sub(now.duration_since(trusted.since)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_uninterrupted_trust_in_the_same_ca() {
        let ca = CertificateDer::from(vec![1]);
        let other_ca = CertificateDer::from(vec![2]);
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut timer = TrustTimer::default();
        assert_eq!(timer.remaining(at(100)), None);
        assert!(!timer.record_trusted(&ca, at(100)));
        assert!(!timer.record_trusted(&ca, at(129)));
        assert!(timer.record_trusted(&ca, at(130)));
        assert!(!timer.record_trusted(&other_ca, at(131)), "a different CA restarts the timer");
        assert_eq!(timer.remaining(at(141)), Some(Duration::from_secs(20)));
        timer.reset();
        assert!(!timer.record_trusted(&other_ca, at(200)), "a reset restarts the timer");
    }
}
