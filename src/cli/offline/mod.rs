//! Simulates what the API server and Kubernetes' workload controllers do with a manifest. Does no I/O itself.
//!
//! `dkron-ha inject` and `dkron-ha demo` both use `apply_documents`, so both show what a real cluster would store.
//! `inject` sends the admission requests straight to the injection engine, and `demo` to the real HTTPS server.

mod admission;
mod apply;
mod clusters;
mod pods;

pub use admission::{AdmissionOutcome, InvalidResponse};
pub use apply::{AdmissionRecord, AppliedDocument, ApplyError, OfflineCluster, apply_documents};
pub use clusters::SharedClusters;
pub use pods::{MAX_PODS, is_finished_or_derived, next_pod, pods_for_workload};
