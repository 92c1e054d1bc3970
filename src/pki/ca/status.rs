//! The reconciler's latest observations, shared with the readiness check and the metrics.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};

use super::registration::RegistrationState;
use crate::pki::Validity;

/// The last known webhook configuration and the validity period of the built-in CA.
#[derive(Debug)]
pub struct Board {
    webhook_config: ArcSwap<RegistrationState>,
    ca_validity: ArcSwapOption<Validity>,
}

impl Board {
    pub fn new() -> Self {
        let unread = RegistrationState::Unread("the API server has not responded yet".into());
        Self { webhook_config: ArcSwap::from_pointee(unread), ca_validity: ArcSwapOption::empty() }
    }

    pub fn registration(&self) -> Arc<RegistrationState> {
        self.webhook_config.load_full()
    }

    /// Records the result of reading the webhook configuration. A failed read never replaces a successful one, because
    /// the configuration still applies while the API server is unreachable.
    pub fn saw(&self, config: RegistrationState) {
        let read_succeeded = !matches!(config, RegistrationState::Unread(_));
        if read_succeeded || matches!(*self.registration(), RegistrationState::Unread(_)) {
            self.webhook_config.store(Arc::new(config));
        }
    }

    /// Returns the validity period of the built-in CA, or `None` if no such CA has been loaded.
    pub fn authority(&self) -> Option<Arc<Validity>> {
        self.ca_validity.load_full()
    }

    pub fn set_ca_validity(&self, validity: Option<Validity>) {
        self.ca_validity.store(validity.map(Arc::new));
    }
}

impl Default for Board {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_does_not_replace_a_successful_one() {
        let status = Board::new();
        status.saw(RegistrationState::Unread("refused".into()));
        assert_eq!(*status.registration(), RegistrationState::Unread("refused".into()));
        status.saw(RegistrationState::Absent);
        status.saw(RegistrationState::Unread("refused".into()));
        assert_eq!(*status.registration(), RegistrationState::Absent);
    }
}
