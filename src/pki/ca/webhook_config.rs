//! The parts of the webhook configuration that decide whether the API server trusts a serving certificate.

use std::collections::BTreeSet;
use std::time::SystemTime;

use rustls::pki_types::ServerName;

use crate::pki::bundle::{Bundle, VerifyError};
use crate::pki::{ServingCert, service_names};

/// What a replica knows about the `MutatingWebhookConfiguration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebhookConfigState {
    /// The configuration has not been read yet, for the given reason.
    Unread(String),
    /// The configuration does not exist.
    Absent,
    Present(WebhookConfig),
}

/// An existing `MutatingWebhookConfiguration`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookConfig {
    pub resource_version: String,
    pub webhooks: Vec<Webhook>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub name: String,
    /// The host that the API server expects in the certificate: `<service>.<namespace>.svc`, or the host of a URL.
    pub host: String,
    /// The `caBundle`. It should be PEM, but may contain anything.
    pub ca_bundle: Vec<u8>,
}

/// Why the API server is not known to trust a serving certificate.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("the MutatingWebhookConfiguration has not been read yet: {0}")]
    ConfigUnread(String),
    #[error("the MutatingWebhookConfiguration does not exist; apply the dkron-ha manifests")]
    ConfigAbsent,
    #[error("the MutatingWebhookConfiguration has no webhooks; apply the dkron-ha manifests")]
    NoWebhooks,
    /// The API server would reject the certificate when it calls this webhook.
    #[error("the caBundle of webhook {webhook} does not verify the certificate for {host}: {reason}")]
    Rejected { webhook: String, host: String, reason: VerifyError },
}

impl WebhookConfigState {
    /// Returns the configuration, if it has been read and exists.
    pub fn present(&self) -> Option<&WebhookConfig> {
        match self {
            Self::Present(config) => Some(config),
            Self::Unread(_) | Self::Absent => None,
        }
    }

    /// Checks that the configuration exists, and that the API server would accept `cert` at `now` for every webhook.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn verify(&self, cert: &ServingCert, now: SystemTime) -> Result<(), TrustError> {
        match self {
            Self::Unread(reason) => Err(TrustError::ConfigUnread(reason.clone())),
            Self::Absent => Err(TrustError::ConfigAbsent),
            Self::Present(config) => config.verify(cert, now),
        }
    }
}

impl WebhookConfig {
    /// Checks that the API server would accept `cert` at `now` for every webhook.
    ///
    /// # Errors
    /// Fails if there are no webhooks, or names the first webhook whose `caBundle` does not verify the certificate.
    pub fn verify(&self, cert: &ServingCert, now: SystemTime) -> Result<(), TrustError> {
        // The webhooks usually share one host and bundle, so verify each combination only once.
        let mut verified = BTreeSet::new();
        for webhook in &self.webhooks {
            if verified.insert((&webhook.host, &webhook.ca_bundle)) {
                Bundle::from_pem(&webhook.ca_bundle).verify(cert, &webhook.host, now).map_err(|reason| {
                    TrustError::Rejected { webhook: webhook.name.clone(), host: webhook.host.clone(), reason }
                })?;
            }
        }
        if verified.is_empty() { Err(TrustError::NoWebhooks) } else { Ok(()) }
    }

    /// Whether the `caBundle` of every webhook is exactly `pem`.
    pub fn has_ca_bundle(&self, pem: &str) -> bool {
        self.webhooks.iter().all(|webhook| webhook.ca_bundle == pem.as_bytes())
    }
}

/// Returns the hosts that a serving certificate must cover: the Service's names, followed by any other hosts in the
/// webhook configuration.
pub fn required_hosts(service: &str, namespace: &str, config: &WebhookConfigState) -> Vec<String> {
    let mut hosts = service_names(service, namespace);
    for webhook in config.present().map(|config| config.webhooks.as_slice()).unwrap_or_default() {
        // Leave out a webhook host that is not a valid DNS name or IP address, because no certificate can be issued for
        // it.
        if ServerName::try_from(webhook.host.as_str()).is_ok() && !hosts.contains(&webhook.host) {
            hosts.push(webhook.host.clone());
        }
    }
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::issue::LEAF_LIFETIME;
    use crate::pki::test_data::new_ca;

    fn webhook(name: &str, host: &str, bundle: &str) -> Webhook {
        Webhook { name: name.into(), host: host.into(), ca_bundle: bundle.into() }
    }

    fn config_with(webhooks: Vec<Webhook>) -> WebhookConfigState {
        WebhookConfigState::Present(WebhookConfig { resource_version: "1".into(), webhooks })
    }

    #[test]
    fn every_webhook_must_trust_the_certificate() {
        let now = SystemTime::now();
        let ca = new_ca();
        let cert = ca.issue_serving_cert(&["s.n.svc".into(), "127.0.0.1".into()], now, LEAF_LIFETIME).unwrap();
        let good = webhook("a", "s.n.svc", ca.certificate_pem());
        config_with(vec![good.clone(), webhook("b", "127.0.0.1", ca.certificate_pem())]).verify(&cert, now).unwrap();
        let error = |config: WebhookConfigState| config.verify(&cert, now).unwrap_err().to_string();
        let cases = [
            (
                vec![good.clone(), webhook("b", "s.n.svc", "")],
                "the caBundle of webhook b does not verify the certificate for s.n.svc: \
                 the CA bundle contains no certificate",
            ),
            (
                vec![good, webhook("b", "192.0.2.1", ca.certificate_pem())],
                "the caBundle of webhook b does not verify the certificate for 192.0.2.1",
            ),
            (vec![], "the MutatingWebhookConfiguration has no webhooks"),
        ];
        for (webhooks, expected) in cases {
            let message = error(config_with(webhooks));
            assert!(message.starts_with(expected), "{message}");
        }
        assert_eq!(
            error(WebhookConfigState::Absent),
            "the MutatingWebhookConfiguration does not exist; apply the dkron-ha manifests"
        );
        let message = error(WebhookConfigState::Unread("refused".into()));
        assert_eq!(message, "the MutatingWebhookConfiguration has not been read yet: refused");
    }

    #[test]
    fn lists_the_service_names_before_other_webhook_hosts() {
        let config =
            config_with(vec![webhook("a", "s.n.svc", ""), webhook("b", "127.0.0.1", ""), webhook("c", "", "")]);
        assert_eq!(required_hosts("s", "n", &config), ["s.n.svc", "s.n.svc.cluster.local", "s.n", "s", "127.0.0.1"]);
    }
}
