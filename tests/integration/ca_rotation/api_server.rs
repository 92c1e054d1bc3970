//! A mock API server that stores the CA Secret and the webhook configuration, and enforces the preconditions of writes.

use std::fmt::Write as _;

use dkron_ha::pki::ca::WebhookConfigState;
use dkron_ha::pki::ca::ca_set::CaSet;
use dkron_ha::pki::ca::step::{SecretState, Step, StoredSecret};
use dkron_ha::pki::ca::webhook_config::{Webhook, WebhookConfig};

pub const SERVICE: &str = "dkron-ha";
pub const NAMESPACE: &str = "dkron-ha";
pub const HOST: &str = "dkron-ha.dkron-ha.svc";

const WEBHOOK_NAMES: [&str; 2] = ["pods.example", "sets.example"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteError {
    Conflict,
    Invalid,
    Unavailable,
}

#[derive(Clone, Default)]
pub struct MockApiServer {
    pub secret: Option<StoredSecret>,
    pub webhook_config: Option<WebhookConfig>,
    revision: u64,
    /// While this is set, all reads and writes of the mock API server fail.
    pub is_down: bool,
    /// While this is set, all writes to the mock API server fail.
    pub is_read_only: bool,
    /// The existing Secret has a type with required keys, such as `kubernetes.io/tls`, so every update is invalid.
    pub has_typed_secret: bool,
}

impl MockApiServer {
    /// Returns the state right after an installation: no Secret, and a webhook configuration without a `caBundle`.
    pub fn freshly_installed() -> Self {
        let mut api = Self::default();
        api.install_webhook_config();
        api
    }

    pub fn install_webhook_config(&mut self) {
        let webhook = |name: &&str| Webhook { name: (*name).into(), host: HOST.into(), ca_bundle: Vec::new() };
        let version = self.next_version();
        self.webhook_config =
            Some(WebhookConfig { resource_version: version, webhooks: WEBHOOK_NAMES.iter().map(webhook).collect() });
    }

    /// Returns a new `resourceVersion`.
    pub fn next_version(&mut self) -> String {
        self.revision += 1;
        self.revision.to_string()
    }

    pub fn read_webhook_config(&self) -> WebhookConfigState {
        if self.is_down {
            return WebhookConfigState::Unread("the API server is down".into());
        }
        self.webhook_config.clone().map_or(WebhookConfigState::Absent, WebhookConfigState::Present)
    }

    pub fn read_secret(&self) -> SecretState {
        if self.is_down {
            return SecretState::Unread;
        }
        self.secret.clone().map_or(SecretState::Absent, SecretState::Present)
    }

    /// Returns the CAs in the Secret, or `None` if the Secret is missing or damaged.
    pub fn stored_cas(&self) -> Option<CaSet> {
        CaSet::from_secret_data(&self.secret.as_ref()?.data).ok()
    }

    /// Whether the Secret holds the CA that will sign after the ongoing rotation, and the `caBundle` already includes
    /// that CA.
    pub fn has_published_next_ca(&self) -> bool {
        let cas = self.stored_cas().filter(|cas| cas.next().is_some());
        let is_published = |config: &WebhookConfig| cas.is_some_and(|cas| config.has_ca_bundle(&cas.bundle().to_pem()));
        self.webhook_config.as_ref().is_some_and(is_published)
    }

    /// Returns the `caBundle` of the first webhook, or an empty bundle if there is no webhook.
    pub fn ca_bundle(&self) -> Vec<u8> {
        self.webhook_config
            .iter()
            .flat_map(|config| &config.webhooks)
            .map(|webhook| webhook.ca_bundle.clone())
            .next()
            .unwrap_or_default()
    }

    /// Edits the Secret unconditionally, and creates it first if it is missing.
    pub fn edit_secret(&mut self, edit: impl FnOnce(&mut StoredSecret)) {
        let version = self.next_version();
        let uid = format!("uid-{version}");
        let secret = self.secret.get_or_insert_with(|| StoredSecret { uid, ..StoredSecret::default() });
        edit(secret);
        secret.resource_version = version;
    }

    /// Calls `edit` with the index and the `caBundle` of each webhook.
    pub fn edit_ca_bundles(&mut self, mut edit: impl FnMut(usize, &mut Vec<u8>)) {
        let version = self.next_version();
        if let Some(config) = &mut self.webhook_config {
            config.resource_version = version;
            for (index, webhook) in config.webhooks.iter_mut().enumerate() {
                edit(index, &mut webhook.ca_bundle);
            }
        }
    }

    /// Applies a webhook replica's write to the Secret or the webhook configuration, if the write's preconditions, such
    /// as the `resourceVersion`, hold.
    pub fn apply(&mut self, step: &Step) -> Result<(), WriteError> {
        if self.is_down || self.is_read_only {
            return Err(WriteError::Unavailable);
        }
        match step {
            Step::CreateSecret { data } => {
                if self.secret.is_some() {
                    return Err(WriteError::Conflict);
                }
                self.edit_secret(|secret| secret.data.clone_from(data));
            }
            Step::ReplaceSecret { version, data, .. } => {
                let is_immutable = self.check_preconditions(version, None)?.immutable;
                if is_immutable || self.has_typed_secret {
                    return Err(WriteError::Invalid);
                }
                self.edit_secret(|secret| secret.data.clone_from(data));
            }
            Step::DeleteSecret { uid, version, .. } => {
                self.check_preconditions(version, Some(uid))?;
                self.secret = None;
                self.has_typed_secret = false;
            }
            Step::PublishBundle { version, webhooks, bundle } => {
                let config = self.webhook_config.as_ref().ok_or(WriteError::Conflict)?;
                let names: Vec<_> = config.webhooks.iter().map(|webhook| webhook.name.clone()).collect();
                if config.resource_version != *version || names != *webhooks {
                    return Err(WriteError::Conflict);
                }
                self.edit_ca_bundles(|_, current| *current = bundle.clone().into_bytes());
            }
            Step::Serve(_) | Step::Wait(_) => {}
        }
        Ok(())
    }

    /// Returns the Secret if it has this `resourceVersion` and, if one is given, this UID.
    fn check_preconditions(&self, version: &str, uid: Option<&str>) -> Result<&StoredSecret, WriteError> {
        let secret = self.secret.as_ref().ok_or(WriteError::Conflict)?;
        let is_unchanged = secret.resource_version == version && uid.is_none_or(|uid| secret.uid == uid);
        if is_unchanged { Ok(secret) } else { Err(WriteError::Conflict) }
    }

    /// Summarizes the stored objects for a failure message.
    pub fn describe(&self) -> String {
        let secret_version = self.secret.as_ref().map(|secret| secret.resource_version.clone());
        let ca_count = self.stored_cas().map(|cas| cas.bundle().certificates().len());
        let mut text = format!("Secret version {secret_version:?} with {ca_count:?} CAs");
        if let Some(config) = &self.webhook_config {
            let _ = write!(text, ", webhook configuration version {}", config.resource_version);
        }
        text
    }
}
