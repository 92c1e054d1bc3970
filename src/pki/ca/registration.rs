//! The parts of the webhook configuration that decide whether the API server trusts a serving certificate.

use std::collections::BTreeSet;
use std::time::SystemTime;

use rustls::pki_types::ServerName;

use crate::pki::bundle::{Bundle, VerifyError};
use crate::pki::{Pair, service_names};

/// What a replica knows about the `MutatingWebhookConfiguration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistrationState {
    /// The configuration has not been read yet, for the given reason.
    Unread(String),
    /// The configuration does not exist.
    Absent,
    Seen(Registration),
}

/// An existing `MutatingWebhookConfiguration`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registration {
    pub version: String,
    pub webhooks: Vec<Webhook>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub name: String,
    /// The host that the API server expects in the certificate: `<service>.<namespace>.svc`, or the host of a URL.
    pub host: String,
    /// The `caBundle`. It should be PEM, but may contain anything.
    pub bundle: Vec<u8>,
}

/// Why the API server is not known to trust a serving certificate.
#[derive(Debug, thiserror::Error)]
pub enum Untrusted {
    #[error("the MutatingWebhookConfiguration has not been read yet: {0}")]
    Unread(String),
    #[error("the MutatingWebhookConfiguration does not exist; apply the dkron-ha manifests")]
    Absent,
    #[error("the MutatingWebhookConfiguration has no webhooks; apply the dkron-ha manifests")]
    NoEntries,
    /// The API server would reject the certificate when it calls this webhook.
    #[error("the caBundle of webhook {webhook} does not verify the certificate for {host}: {reason}")]
    Webhook { webhook: String, host: String, reason: VerifyError },
}

impl RegistrationState {
    /// Returns the configuration, if it has been read and exists.
    pub fn live(&self) -> Option<&Registration> {
        match self {
            Self::Seen(config) => Some(config),
            Self::Unread(_) | Self::Absent => None,
        }
    }

    /// Checks that the configuration exists, and that the API server would accept `cert` at `now` for every webhook.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn vouch(&self, cert: &Pair, now: SystemTime) -> Result<(), Untrusted> {
        match self {
            Self::Unread(reason) => Err(Untrusted::Unread(reason.clone())),
            Self::Absent => Err(Untrusted::Absent),
            Self::Seen(config) => config.vouch(cert, now),
        }
    }
}

impl Registration {
    /// Checks that the API server would accept `cert` at `now` for every webhook.
    ///
    /// # Errors
    /// Fails if there are no webhooks, or names the first webhook whose `caBundle` does not verify the certificate.
    pub fn vouch(&self, cert: &Pair, now: SystemTime) -> Result<(), Untrusted> {
        // The webhooks usually share one host and bundle, so verify each combination only once.
        let mut verified = BTreeSet::new();
        for webhook in &self.webhooks {
            if verified.insert((&webhook.host, &webhook.bundle)) {
                Bundle::read(&webhook.bundle).vouch(cert, &webhook.host, now).map_err(|reason| Untrusted::Webhook {
                    webhook: webhook.name.clone(),
                    host: webhook.host.clone(),
                    reason,
                })?;
            }
        }
        if verified.is_empty() { Err(Untrusted::NoEntries) } else { Ok(()) }
    }

    /// Whether the `caBundle` of every webhook is exactly `pem`.
    pub fn carries(&self, pem: &str) -> bool {
        self.webhooks.iter().all(|webhook| webhook.bundle == pem.as_bytes())
    }
}

/// Returns the hosts that a serving certificate must cover: the Service's names, followed by any other hosts in the
/// webhook configuration.
pub fn required_hosts(service: &str, namespace: &str, config: &RegistrationState) -> Vec<String> {
    let mut hosts = service_names(service, namespace);
    for webhook in config.live().map(|config| config.webhooks.as_slice()).unwrap_or_default() {
        // Skip an invalid host, because no certificate can be issued for it.
        if ServerName::try_from(webhook.host.as_str()).is_ok() && !hosts.contains(&webhook.host) {
            hosts.push(webhook.host.clone());
        }
    }
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::Authority;
    use crate::pki::issue::{AUTHORITY_LIFE, LEAF_LIFE};

    fn webhook(name: &str, host: &str, bundle: &str) -> Webhook {
        Webhook { name: name.into(), host: host.into(), bundle: bundle.into() }
    }

    fn config_with(webhooks: Vec<Webhook>) -> Registration {
        Registration { version: "1".into(), webhooks }
    }

    #[test]
    fn every_webhook_must_trust_the_certificate() {
        let now = SystemTime::now();
        let ca = Authority::create("test CA", now, AUTHORITY_LIFE).unwrap();
        let cert = Pair::try_from(&ca.sign(&["s.n.svc".into(), "127.0.0.1".into()], now, LEAF_LIFE).unwrap()).unwrap();
        let good = webhook("a", "s.n.svc", ca.pem());
        config_with(vec![good.clone(), webhook("b", "127.0.0.1", ca.pem())]).vouch(&cert, now).unwrap();
        let cases = [
            (
                vec![good.clone(), webhook("b", "s.n.svc", "")],
                "the caBundle of webhook b does not verify the certificate for s.n.svc: \
                 the CA bundle contains no certificate",
            ),
            (
                vec![good, webhook("b", "192.0.2.1", ca.pem())],
                "the caBundle of webhook b does not verify the certificate for 192.0.2.1",
            ),
            (vec![], "the MutatingWebhookConfiguration has no webhooks"),
        ];
        for (webhooks, expected) in cases {
            let message = RegistrationState::Seen(config_with(webhooks)).vouch(&cert, now).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{message}");
        }
        assert_eq!(
            RegistrationState::Absent.vouch(&cert, now).unwrap_err().to_string(),
            "the MutatingWebhookConfiguration does not exist; apply the dkron-ha manifests"
        );
        let message = RegistrationState::Unread("refused".into()).vouch(&cert, now).unwrap_err().to_string();
        assert_eq!(message, "the MutatingWebhookConfiguration has not been read yet: refused");
    }

    #[test]
    fn lists_the_service_names_before_other_webhook_hosts() {
        let config = RegistrationState::Seen(config_with(vec![
            webhook("a", "s.n.svc", ""),
            webhook("b", "127.0.0.1", ""),
            webhook("c", "", ""),
        ]));
        assert_eq!(required_hosts("s", "n", &config), ["s.n.svc", "s.n.svc.cluster.local", "s.n", "s", "127.0.0.1"]);
    }
}
