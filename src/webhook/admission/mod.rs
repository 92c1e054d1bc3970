//! Turns the body of an admission request into the body of its response. This module does no I/O.
//!
//! A "review" is the handling of one `AdmissionReview`: parsing it, deciding on the object, and encoding the response.

mod handler;
mod managed_fields;

use crate::common::diagnostics::Code;

/// The response to an admission request.
#[derive(Debug)]
pub struct ReviewResponse {
    /// The `AdmissionReview` to send back, as JSON.
    pub body: Vec<u8>,
    pub labels: ReviewLabels,
}

/// The metric labels of one admission request. Each has a small, fixed set of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReviewLabels {
    /// `Pod`, `StatefulSet` or `other`.
    pub kind: &'static str,
    /// `CREATE`, `UPDATE` or `other`.
    pub operation: &'static str,
    pub outcome: AdmissionResult,
    /// The diagnostic code that explains why the object was rejected, or why it was admitted without injection.
    pub code: Option<Code>,
}

/// The decision about an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AdmissionResult {
    /// Allowed with a patch.
    Patched,
    /// Allowed without a patch, because the object needs no further changes.
    Unchanged,
    /// Allowed without a patch, because the object does not run dkron or is deliberately left alone.
    Skipped,
    Rejected,
}

/// A failure that results in an HTTP error instead of an `AdmissionReview`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReviewError {
    /// The body is not a usable `AdmissionReview`. Results in HTTP 400.
    #[error("{0}")]
    Malformed(String),
    /// The webhook itself failed. Results in HTTP 500, so that the `failurePolicy` decides whether the object is
    /// admitted.
    #[error("{0}")]
    Internal(String),
}

/// Handles admission requests. The injection engine implements this, so the HTTP server needs no knowledge of objects.
pub trait Reviewer: Send + Sync + 'static {
    /// Returns the response to one request body.
    ///
    /// # Errors
    /// Fails if the body is malformed, or on an internal error.
    fn review(&self, body: &[u8]) -> Result<ReviewResponse, ReviewError>;
}
