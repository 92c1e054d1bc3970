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
    use crate::pki::ca::Rotation;
    use crate::pki::ca::webhook_config::{Webhook, WebhookConfig};
    use crate::pki::issue::BACKDATE;
    use crate::pki::{CertificateAuthority, Jitter};

    const LIFETIME: Duration = Duration::from_secs(100);

    fn issue_certificate(now: SystemTime) -> (CertificateAuthority, ServingCert) {
        let ca = CertificateAuthority::create("test CA", now, LIFETIME).unwrap();
        let leaf = ca.sign_leaf(&["s.n.svc".into()], now, LIFETIME).unwrap();
        let pair = ServingCert::try_from(&leaf).unwrap();
        (ca, pair)
    }

    fn reason(
        phase: Phase,
        pair: &ServingCert,
        webhook_config: Option<&WebhookConfigState>,
        now: SystemTime,
    ) -> Result<(), &'static str> {
        check_readiness(phase, pair, webhook_config, now).map_err(|not_ready| not_ready.reason())
    }

    #[test]
    fn without_kubernetes_requires_only_serving_and_a_valid_certificate() {
        let now = SystemTime::now();
        let (_, pair) = issue_certificate(now);
        assert_eq!(reason(Phase::Serving, &pair, None, now), Ok(()));
        assert_eq!(reason(Phase::Draining, &pair, None, now), Err("shutting_down"));
        assert_eq!(reason(Phase::Serving, &pair, None, now + 2 * LIFETIME), Err("certificate_expired"));
        assert_eq!(reason(Phase::Serving, &pair, None, now - 2 * BACKDATE), Err("certificate_not_yet_valid"));
    }

    #[test]
    fn in_kubernetes_also_requires_the_webhook_configuration_to_trust_the_certificate() {
        let now = SystemTime::now();
        let (ca, pair) = issue_certificate(now);
        let config_with_bundle = |bundle: &str| {
            let entry = Webhook { name: "a".into(), host: "s.n.svc".into(), ca_bundle: bundle.into() };
            WebhookConfigState::Present(WebhookConfig { resource_version: "1".into(), webhooks: vec![entry] })
        };
        let other_ca = Rotation::new("s", "n", now, Jitter::NONE).unwrap();
        let cases = [
            (config_with_bundle(ca.certificate_pem()), Ok(())),
            (config_with_bundle(""), Err("untrusted")),
            (WebhookConfigState::Present(WebhookConfig::default()), Err("registration_empty")),
            (WebhookConfigState::Absent, Err("registration_absent")),
            (WebhookConfigState::Unread("refused".into()), Err("registration_unread")),
        ];
        for (webhook_config, expected) in cases {
            assert_eq!(reason(Phase::Serving, &pair, Some(&webhook_config), now), expected);
            assert_eq!(reason(Phase::Draining, &pair, Some(&webhook_config), now), Err("shutting_down"));
        }
        let trusting_config = config_with_bundle(ca.certificate_pem());
        assert_eq!(reason(Phase::Serving, other_ca.serving_cert(), Some(&trusting_config), now), Err("untrusted"));
    }
}
