//! The input and the output of the CA rotation: the observed state, and the step to take next.
//!
//! Types that contain private keys do not implement `Debug`, so they cannot end up in a log.

use std::sync::Arc;
use std::time::Duration;

use super::ca_set::{CaSetError, SecretData};
use super::webhook_config::WebhookConfigState;
use crate::pki::ServingCert;
use crate::pki::bundle::VerifyError;

/// The state that one reconcile observed.
///
/// The webhook configuration must be read **before** the CA Secret. A replica builds the `caBundle` from the Secret,
/// and its write succeeds only if the configuration is unchanged since that first read. If another replica has
/// meanwhile written a `caBundle` from a newer Secret, the write fails with a conflict. A `caBundle` from an older
/// Secret can therefore never replace one from a newer Secret.
#[derive(Clone)]
pub struct ObservedState {
    /// The webhook configuration from the last successful read.
    pub webhook_config: WebhookConfigState,
    pub secret: SecretState,
}

/// The result of reading the CA Secret.
#[derive(Clone)]
pub enum SecretState {
    /// The CA Secret could not be read in this reconcile.
    Unread,
    /// The Secret does not exist.
    Absent,
    Present(StoredSecret),
}

/// The fields of an existing CA Secret that the rotation needs.
#[derive(Clone, Default)]
pub struct StoredSecret {
    pub resource_version: String,
    pub uid: String,
    pub data: SecretData,
    pub immutable: bool,
}

/// One action for the CA reconciler. After each step, whether it succeeded or not, the reconciler must read the webhook
/// configuration and the CA Secret again.
#[derive(Clone)]
pub enum Step {
    /// Create the Secret, unless another replica has created it first.
    CreateSecret { data: SecretData },
    /// Replace all of the Secret's data, if the Secret still has this `resourceVersion`.
    ReplaceSecret { version: String, data: SecretData, reason: UpdateReason },
    /// Delete the CA Secret, if it still has this UID and `resourceVersion`. This is used when the Secret needs an
    /// update but is immutable, or the API server rejected the update as invalid. A later step creates it again.
    DeleteSecret { uid: String, version: String, reason: UpdateReason },
    /// Set the `caBundle` of every webhook, if the webhook configuration still has this `resourceVersion`.
    PublishBundle {
        version: String,
        /// The names of the webhooks.
        webhooks: Vec<String>,
        /// The `caBundle` as PEM.
        bundle: String,
    },
    /// Serve this certificate to new connections.
    Serve(Arc<ServingCert>),
    /// Reconcile again after this duration, or as soon as the webhook configuration changes.
    Wait(Duration),
}

/// Why the CA Secret must be updated. The message is logged with the update.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UpdateReason {
    /// The current CA cannot be loaded.
    #[error(transparent)]
    Unloadable(CaSetError),
    /// The current CA signs certificates that even a client that trusts the CA would reject.
    #[error("certificates signed by the CA fail verification: {0}")]
    SignsInvalidCertificates(Arc<VerifyError>),
    #[error("the CA has expired or is not valid yet")]
    NotValidNow,
    /// The current CA is due for renewal, so a replacement must be added as the next CA. The current CA keeps signing
    /// until every API server trusts the replacement.
    #[error("the CA is due for renewal, so its replacement is being added")]
    RenewalDue,
    /// The next CA must take over signing from the current CA, either because it has been in the `caBundle` long enough
    /// for every API server to trust it, or because the current CA is no longer valid.
    #[error("the next CA becomes the current CA")]
    PromoteNext,
    /// A CA that may have signed a replica's serving certificate is missing from the Secret, and must be added back as a
    /// previous CA so that it stays trusted. The CA that signs new certificates does not change.
    #[error("a CA whose certificates are still in use was missing from the Secret")]
    ServingCaMissing,
}
