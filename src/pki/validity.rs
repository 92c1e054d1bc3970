//! A certificate's validity period, and when to renew the certificate.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_parser::prelude::X509Certificate;

/// A validity period in Unix seconds. Both ends are inclusive (RFC 5280, section 4.1.2.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

/// Where a point in time lies relative to a validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidityStatus {
    /// The certificate becomes valid after this duration.
    NotYetValid(Duration),
    Valid,
    /// The certificate expired this long ago.
    Expired(Duration),
}

impl Validity {
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Self {
        let dates = certificate.validity();
        Self { not_before: dates.not_before.timestamp(), not_after: dates.not_after.timestamp() }
    }

    pub fn status_at(&self, now: SystemTime) -> ValidityStatus {
        let now = unix_seconds(now);
        if now < self.not_before {
            ValidityStatus::NotYetValid(Duration::from_secs(self.not_before.abs_diff(now)))
        } else if now > self.not_after {
            ValidityStatus::Expired(Duration::from_secs(now.abs_diff(self.not_after)))
        } else {
            ValidityStatus::Valid
        }
    }

    pub fn is_valid_at(&self, now: SystemTime) -> bool {
        self.status_at(now) == ValidityStatus::Valid
    }

    /// Whether the certificate should be renewed: either its renewal time has come, or it is not valid at `now`, which
    /// can happen after the clock was changed.
    pub fn is_renewal_due(&self, now: SystemTime, jitter: Jitter) -> bool {
        !self.is_valid_at(now) || unix_seconds(now) >= self.renewal_time(jitter)
    }

    /// Returns the renewal time in Unix seconds: after two thirds of the lifetime. The jitter brings it forward by up
    /// to a fifteenth of the lifetime.
    pub fn renewal_time(&self, jitter: Jitter) -> i64 {
        let lifetime = self.not_after.saturating_sub(self.not_before);
        let advance = lifetime / 15 / i64::from(Jitter::MAX) * i64::from(jitter.0);
        self.not_before.saturating_add(lifetime / 3 * 2).saturating_sub(advance)
    }
}

/// A fraction between 0 and 1, in thousandths. Each webhook replica picks one at startup and uses it to vary its
/// delays, so that the replicas do not all renew certificates or retry requests at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Jitter(u16);

impl Jitter {
    pub const NONE: Self = Self(0);
    /// The largest jitter, in thousandths. It stands for the fraction 1.
    pub const MAX: u16 = 1_000;

    /// Creates a jitter from any number. Numbers above [`Self::MAX`] wrap around.
    pub fn from_thousandths(thousandths: u16) -> Self {
        Self(thousandths % (Self::MAX + 1))
    }

    pub fn random() -> Self {
        Self(fastrand::u16(..=Self::MAX))
    }

    /// Multiplies `duration` by this fraction.
    pub fn scale(self, duration: Duration) -> Duration {
        duration * u32::from(self.0) / u32::from(Self::MAX)
    }
}

/// Converts a time to seconds since the Unix epoch. The result is negative for times before 1970.
pub fn unix_seconds(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => i64::try_from(since.as_secs()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_secs()).map_or(i64::MIN, |seconds| -seconds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALIDITY: Validity = Validity { not_before: 1_000, not_after: 1_300 };

    fn time(second: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(second)
    }

    #[test]
    fn both_ends_of_the_period_are_inclusive() {
        assert_eq!(VALIDITY.status_at(time(999)), ValidityStatus::NotYetValid(Duration::from_secs(1)));
        assert_eq!(VALIDITY.status_at(time(1_000)), ValidityStatus::Valid);
        assert_eq!(VALIDITY.status_at(time(1_300)), ValidityStatus::Valid);
        assert_eq!(VALIDITY.status_at(time(1_310)), ValidityStatus::Expired(Duration::from_secs(10)));
    }

    #[test]
    fn jitter_only_brings_the_renewal_forward() {
        let validity = Validity { not_before: 0, not_after: 150_000 };
        assert_eq!(
            [Jitter::NONE, Jitter::from_thousandths(500), Jitter::from_thousandths(1_000)]
                .map(|jitter| validity.renewal_time(jitter)),
            [100_000, 95_000, 90_000]
        );
        assert_eq!(Jitter::from_thousandths(1_001), Jitter::NONE);
        assert_eq!(Jitter::from_thousandths(250).scale(Duration::from_secs(20)), Duration::from_secs(5));
    }

    #[test]
    fn renewal_is_due_at_two_thirds_and_outside_the_validity_period() {
        assert!(!VALIDITY.is_renewal_due(time(1_199), Jitter::NONE));
        assert!(VALIDITY.is_renewal_due(time(1_200), Jitter::NONE));
        assert!(VALIDITY.is_renewal_due(time(2_000), Jitter::NONE));
        assert!(
            VALIDITY.is_renewal_due(time(500), Jitter::NONE),
            "a certificate that is not valid yet must be renewed"
        );
    }
}
