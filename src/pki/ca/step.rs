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
/// The webhook configuration must be read **before** the Secret. A bundle is only published if the configuration has
/// not changed since that read. If another replica has meanwhile published the bundle of a newer Secret, the write
/// fails with a conflict, so the bundle of an older Secret can never replace that of a newer one.
#[derive(Clone)]
pub struct ObservedState {
    /// The webhook configuration from the last successful read.
    pub webhook_config: WebhookConfigState,
    pub secret: SecretState,
}

/// The result of reading the CA Secret.
#[derive(Clone)]
pub enum SecretState {
    /// The read failed in this reconcile.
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

/// One action for the reconciler. After each step, whether it succeeded or not, the state must be observed again.
#[derive(Clone)]
pub enum Step {
    /// Create the Secret, unless another replica has created it first.
    CreateSecret { data: SecretData },
    /// Replace all of the Secret's data, if the Secret still has this `resourceVersion`.
    ReplaceSecret { version: String, data: SecretData, reason: UpdateReason },
    /// Delete the Secret, if it still has this UID and `resourceVersion`. The Secret needs an update but does not allow
    /// one, so a later step creates it again.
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
    /// Even a client that trusts the current CA would reject the certificates that it signs.
    #[error("certificates signed by the CA fail verification: {0}")]
    SignsInvalidCertificates(Arc<VerifyError>),
    #[error("the CA has expired or is not valid yet")]
    NotValidNow,
    /// The current CA is due for renewal, so a replacement must be added as the next CA. The current CA keeps signing
    /// until every API server trusts the replacement.
    #[error("the CA is due for renewal, so its replacement is being added")]
    RenewalDue,
    /// The next CA must become the current CA, because it has been in the `caBundle` for long enough, or because the
    /// current CA is no longer valid.
    #[error("the next CA becomes the current CA")]
    PromoteNext,
    /// The CA of this replica's serving certificate must be added back as a previous CA. The current CA stays.
    #[error("a CA whose certificates are still in use was missing from the Secret")]
    ServingCaMissing,
}
