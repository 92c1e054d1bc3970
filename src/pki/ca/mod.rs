//! The built-in CA of `--certificates=self`.
//!
//! The CA is stored in the Secret `dkron-ha-ca`. Its certificate is published in the `caBundle` of the webhook
//! configuration (the `MutatingWebhookConfiguration`), so that the API server trusts it. Each webhook replica signs its
//! own serving certificate with the CA, and keeps it in memory.
//!
//! Every replica runs the same loop: read both objects, decide on one step, carry it out, and start again. No API error
//! ends the loop, and the replica keeps serving its current certificate meanwhile. [`rotation`] describes the protocol.
//!
//! | module | contents |
//! | --- | --- |
//! | [`rotation`] | decides the next step from the Secret, the webhook configuration and the time |
//! | [`step`] | the input and the output of that decision |
//! | `ca_set` | the Secret's format: the current CA, the next CA and the previous CAs |
//! | `webhook_config` | the webhook configuration, and whether it makes the API server trust a certificate |
//! | [`leaf`] | a serving certificate, with the CA and the hosts that it was issued for |
//! | [`trust_timer`] | measures how long a CA has been in the `caBundle` |
//! | [`repair_backoff`] | slows down repairs of an object that another writer keeps changing |
//! | [`clock_reading`] | a reading of the wall clock and the monotonic clock |
//! | [`status`] | the latest observations, shared with the readiness check and the metrics |
//! | `reconcile` | the loop, which runs when the webhook configuration changes and at intervals |
//! | `api_server` | the requests to the API server |
//! | `objects` | conversions between Kubernetes objects and the types of this module |

pub mod ca_set;
pub mod clock_reading;
pub mod leaf;
pub mod repair_backoff;
pub mod rotation;
pub mod status;
pub mod step;
pub mod trust_timer;
pub mod webhook_config;

mod api_server;
mod objects;
mod reconcile;

pub use clock_reading::ClockReading;
pub use reconcile::{BuiltInCa, Reconciler};
pub use rotation::Rotation;
pub use status::TrustStatus;
pub use webhook_config::WebhookConfigState;

/// Records metrics for the [`Reconciler`].
pub trait ReconcileMetrics: Send + Sync {
    /// Records a request to the API server. Both arguments are metric label values.
    ///
    /// `request` is `read_registration` or `write_registration` for the webhook configuration, and `read_secret` or
    /// `write_secret` for the Secret. `outcome` is `done`, `failed`, or `conflict` if another writer changed the object
    /// first.
    fn record_api_request(&self, request: &'static str, outcome: &'static str);
    /// Records that the serving certificate was replaced.
    fn record_certificate_swap(&self);
}
