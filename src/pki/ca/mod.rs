//! The authority that `--certificates=self` keeps in a Secret, and the live registration that is made to trust it.
//!
//! One look at both, one decision, one write, and again. Whatever the API server answers, or does not, ends nothing; what is served
//! goes on being served.
//!
//! | file | what it is |
//! | --- | --- |
//! | [`rotation`] | the decision: Secret, registration and time in, the next thing to do out |
//! | [`step`] | what it looks at, and what it wants done |
//! | [`authorities`] | what the Secret holds: the present authority, its successor, those before it |
//! | [`registration`] | the live registration as it was last seen, and whether it lets the API server trust a certificate |
//! | [`leaf`] | a certificate of the kept authority, and what it was made of |
//! | [`trusted_since`], [`repair_backoff`] | how long something has been trusted; pauses where somebody else keeps changing things |
//! | [`moment`] | what time it is, by a clock that may be set and by one that only runs |
//! | [`board`] | what was last seen, for readiness and metrics |
//! | `reconcile` | look, decide, act; again when the registration changes, and from time to time |
//! | `api_server`, `objects` | the six requests, each with a deadline; what of the objects counts |

pub mod authorities;
pub mod board;
pub mod leaf;
pub mod moment;
pub mod registration;
pub mod repair_backoff;
pub mod rotation;
pub mod step;
pub mod trusted_since;

mod api_server;
mod objects;
mod reconcile;

pub use board::Board;
pub use moment::Moment;
pub use reconcile::{Reconciler, SelfSigned};
pub use registration::RegistrationState;
pub use rotation::Rotation;

/// Who counts.
pub trait Observer: Send + Sync {
    /// The API server was asked to `read_registration`, `write_registration`, `read_secret` or `write_secret`. It has `done` that or `failed`;
    /// or there was a `conflict`: somebody else was first, and the world is looked at again.
    fn asked(&self, request: &'static str, outcome: &'static str);
    /// A new certificate is served.
    fn swapped(&self);
}
