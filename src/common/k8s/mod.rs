//! Helpers for Kubernetes: ServiceAccount references, repeated Events, manifest files, resource quantities and watches.

pub mod account;
pub mod event_limiter;
pub mod manifest;
pub mod quantity;
pub mod watch;
