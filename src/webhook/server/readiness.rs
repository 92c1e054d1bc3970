//! Decides whether this replica is ready to receive admission requests.

use std::time::{Duration, SystemTime};

use super::phase::Phase;
use crate::pki::ca::WebhookConfigState;
use crate::pki::ca::webhook_config::TrustError;
use crate::pki::{ServingCert, ValidityStatus};

/// Why this replica is not ready. The message is the body of the `/readyz` response.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    #[error("shutting down")]
    ShuttingDown,
    #[error("the certificate expired {} s ago", .0.as_secs())]
    Expired(Duration),
    #[error("the certificate is not valid for another {} s; check the node's clock", .0.as_secs())]
    NotYetValid(Duration),
    /// The API server would reject the certificate, or it is not known whether it would.
    #[error(transparent)]
    Untrusted(#[from] TrustError),
}

/// All values of [`NotReady::reason`].
pub const REASONS: [&str; 7] = [
    "shutting_down",
    "certificate_expired",
    "certificate_not_yet_valid",
    "registration_unread",
    "registration_absent",
    "registration_empty",
    "untrusted",
];

impl NotReady {
    /// Returns the `reason` label for the `dkron_ha_not_ready` metric.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::ShuttingDown => REASONS[0],
            Self::Expired(_) => REASONS[1],
            Self::NotYetValid(_) => REASONS[2],
            Self::Untrusted(TrustError::ConfigUnread(_)) => REASONS[3],
            Self::Untrusted(TrustError::ConfigAbsent) => REASONS[4],
            Self::Untrusted(TrustError::NoWebhooks) => REASONS[5],
            Self::Untrusted(TrustError::Rejected { .. }) => REASONS[6],
        }
    }
}

/// A replica is ready if it is not shutting down, its certificate is currently valid, and the webhook configuration
/// trusts that certificate. `webhook_config` is `None` when running without Kubernetes, which skips the last check.
///
/// # Errors
/// Returns the reason why the replica is not ready.
pub fn check_readiness(
    phase: Phase,
    served: &ServingCert,
    webhook_config: Option<&WebhookConfigState>,
    now: SystemTime,
) -> Result<(), NotReady> {
    if phase > Phase::Serving {
        return Err(NotReady::ShuttingDown);
    }
    match served.validity().status_at(now) {
        ValidityStatus::Valid => {}
        ValidityStatus::Expired(ago) => return Err(NotReady::Expired(ago)),
        ValidityStatus::NotYetValid(remaining) => return Err(NotReady::NotYetValid(remaining)),
    }
    webhook_config.map_or(Ok(()), |config| Ok(config.verify(served, now)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::ca::webhook_config::{Webhook, WebhookConfig};
    use crate::pki::issue::BACKDATE;
    use crate::pki::test_data::issue;

    const LIFETIME: Duration = Duration::from_secs(100);

    #[test]
    fn without_kubernetes_requires_only_serving_and_a_valid_certificate() {
        let now = SystemTime::now();
        let (_, pair) = issue(now, LIFETIME);
        let reason = |phase, now| check_readiness(phase, &pair, None, now).map_err(|not_ready| not_ready.reason());
        assert_eq!(reason(Phase::Serving, now), Ok(()));
        assert_eq!(reason(Phase::Draining, now), Err("shutting_down"));
        assert_eq!(reason(Phase::Serving, now + 2 * LIFETIME), Err("certificate_expired"));
        assert_eq!(reason(Phase::Serving, now - 2 * BACKDATE), Err("certificate_not_yet_valid"));
    }

    #[test]
    fn in_kubernetes_also_requires_the_webhook_configuration_to_trust_the_certificate() {
        let now = SystemTime::now();
        let (ca, pair) = issue(now, LIFETIME);
        let reason = |phase, pair: &ServingCert, webhook_config: &WebhookConfigState| {
            check_readiness(phase, pair, Some(webhook_config), now).map_err(|not_ready| not_ready.reason())
        };
        let config_with_bundle = |bundle: &str| {
            let entry = Webhook { name: "a".into(), host: "a.example".into(), ca_bundle: bundle.into() };
            WebhookConfigState::Present(WebhookConfig { resource_version: "1".into(), webhooks: vec![entry] })
        };
        let (_, from_other_ca) = issue(now, LIFETIME);
        let cases = [
            (config_with_bundle(ca.certificate_pem()), Ok(())),
            (config_with_bundle(""), Err("untrusted")),
            (WebhookConfigState::Present(WebhookConfig::default()), Err("registration_empty")),
            (WebhookConfigState::Absent, Err("registration_absent")),
            (WebhookConfigState::Unread("refused".into()), Err("registration_unread")),
        ];
        for (webhook_config, expected) in cases {
            assert_eq!(reason(Phase::Serving, &pair, &webhook_config), expected);
            assert_eq!(reason(Phase::Draining, &pair, &webhook_config), Err("shutting_down"));
        }
        let trusting_config = config_with_bundle(ca.certificate_pem());
        assert_eq!(reason(Phase::Serving, &from_other_ca, &trusting_config), Err("untrusted"));
    }
}
