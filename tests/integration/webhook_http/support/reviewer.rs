//! A mock that replaces the injection engine. The first word of the request body selects its behaviour.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use dkron_ha::common::diagnostics;
use dkron_ha::webhook::admission::{AdmissionResult, ReviewError, ReviewLabels, ReviewResponse, Reviewer};

use super::WAIT_TIMEOUT;

/// The message with which the mock panics for the body `panic`.
pub const PANIC_MESSAGE: &str = "the test asked for this panic";

/// A mock injection engine that responds with the length of the request body. Some bodies have special effects:
/// `malformed`, `internal` and `panic` cause a malformed-request error, an internal error and a panic, `reject` is
/// counted as a rejection in the metrics, and `wait` blocks until [`MockReviewer::release`] is called.
#[derive(Default)]
pub struct MockReviewer {
    is_released: Mutex<bool>,
    released: Condvar,
    has_blocked: AtomicBool,
    review_count: AtomicUsize,
}

impl MockReviewer {
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// Unblocks all current and future reviews of the body `wait`.
    pub fn release(&self) {
        *self.is_released.lock().unwrap() = true;
        self.released.notify_all();
    }

    /// Whether a review of the body `wait` has started.
    pub fn has_blocked(&self) -> bool {
        self.has_blocked.load(Ordering::SeqCst)
    }

    /// Returns the number of reviews that have started.
    pub fn review_count(&self) -> usize {
        self.review_count.load(Ordering::SeqCst)
    }
}

impl Reviewer for MockReviewer {
    fn review(&self, body: &[u8]) -> Result<ReviewResponse, ReviewError> {
        self.review_count.fetch_add(1, Ordering::SeqCst);
        let command = body.split(|byte| *byte == b' ').next().unwrap_or_default();
        let pod_labels = |outcome, code| ReviewLabels { kind: "Pod", operation: "CREATE", outcome, code };
        let metric_labels = match command {
            b"malformed" => return Err(ReviewError::Malformed("not an AdmissionReview".into())),
            b"internal" => return Err(ReviewError::Internal("DKHA-201 internal error".into())),
            b"panic" => panic!("{PANIC_MESSAGE}"),
            b"reject" => pod_labels(AdmissionResult::Rejected, Some(diagnostics::UNKNOWN_ANNOTATION)),
            b"wait" => {
                self.has_blocked.store(true, Ordering::SeqCst);
                let guard = self.is_released.lock().unwrap();
                let (guard, wait_result) =
                    self.released.wait_timeout_while(guard, WAIT_TIMEOUT, |is_released| !*is_released).unwrap();
                assert!(!wait_result.timed_out(), "the test never released the blocked review");
                drop(guard);
                pod_labels(AdmissionResult::Patched, None)
            }
            _ => pod_labels(AdmissionResult::Unchanged, None),
        };
        let body = format!("{{\"length\":{}}}", body.len()).into_bytes();
        Ok(ReviewResponse { body, labels: metric_labels })
    }
}
