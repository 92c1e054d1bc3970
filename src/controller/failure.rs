//! The error of a reconcile.

use crate::common::k8s::error::describe;

/// What the controller tried to do, and why that failed, in one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {attempt}: {cause}")]
pub struct Failure {
    /// Such as `apply Service dkron-leader`.
    pub attempt: String,
    pub cause: String,
}

impl Failure {
    pub fn new(attempt: String, error: &kube::Error) -> Self {
        Self { attempt, cause: describe(error) }
    }
}
