//! Helpers for Kubernetes: caches, errors, repeated Events, lists, manifest files,
//! resource quantities, selectors, timeouts, tokens and watches. `metadata`, `pod` and `stateful_set` read the facts that several
//! components need from those objects, and `backup_heartbeat` those on the scheduler's Lease.

pub mod backup_heartbeat;
pub mod cache;
pub mod error;
pub mod event_limiter;
pub mod leader_service;
pub mod list;
pub mod manifest;
pub mod metadata;
pub mod pod;
pub mod quantity;
pub mod request;
pub mod selector;
pub mod stateful_set;
pub mod token;
pub mod watch;
pub mod watched_set;
