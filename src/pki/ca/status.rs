//! The reconciler's latest observations, shared with the readiness check and the metrics.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};

use super::webhook_config::WebhookConfigState;
use crate::pki::Validity;

/// The last known webhook configuration and the validity period of the built-in CA.
#[derive(Debug)]
pub struct TrustStatus {
    webhook_config: ArcSwap<WebhookConfigState>,
    ca_validity: ArcSwapOption<Validity>,
}

impl TrustStatus {
    pub fn new() -> Self {
        let unread = WebhookConfigState::Unread("the API server has not responded yet".into());
        Self { webhook_config: ArcSwap::from_pointee(unread), ca_validity: ArcSwapOption::empty() }
    }

    pub fn webhook_config(&self) -> Arc<WebhookConfigState> {
        self.webhook_config.load_full()
    }

    /// Records the result of reading the webhook configuration. A failed read never replaces a successful one, because
    /// the configuration still applies while the API server is unreachable.
    pub fn record_webhook_config(&self, config: WebhookConfigState) {
        let read_succeeded = !matches!(config, WebhookConfigState::Unread(_));
        if read_succeeded || matches!(*self.webhook_config(), WebhookConfigState::Unread(_)) {
            self.webhook_config.store(Arc::new(config));
        }
    }

    /// Returns the validity period of the built-in CA, or `None` if no such CA has been loaded.
    pub fn ca_validity(&self) -> Option<Arc<Validity>> {
        self.ca_validity.load_full()
    }

    pub fn set_ca_validity(&self, validity: Option<Validity>) {
        self.ca_validity.store(validity.map(Arc::new));
    }
}

impl Default for TrustStatus {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_does_not_replace_a_successful_one() {
        let status = TrustStatus::new();
        status.record_webhook_config(WebhookConfigState::Unread("refused".into()));
        assert_eq!(*status.webhook_config(), WebhookConfigState::Unread("refused".into()));
        status.record_webhook_config(WebhookConfigState::Absent);
        status.record_webhook_config(WebhookConfigState::Unread("refused".into()));
        assert_eq!(*status.webhook_config(), WebhookConfigState::Absent);
    }
}
