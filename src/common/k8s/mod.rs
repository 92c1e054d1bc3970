//! Helpers for Kubernetes: ServiceAccount references, caches, errors, repeated Events, lists, manifest files,
//! resource quantities, timeouts and watches.

pub mod account;
pub mod cache;
pub mod error;
pub mod event_limiter;
pub mod list;
pub mod manifest;
pub mod quantity;
pub mod request;
pub mod watch;
