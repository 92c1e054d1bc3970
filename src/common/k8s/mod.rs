//! Helpers for Kubernetes: ServiceAccount references, manifest files, resource quantities and watches.

pub mod account;
pub mod manifest;
pub mod quantity;
pub mod watch;
