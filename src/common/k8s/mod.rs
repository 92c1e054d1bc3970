//! Helpers for Kubernetes that several components share.
//!
//! | modules | purpose |
//! | --- | --- |
//! | `request`, `list`, `watch`, `watched_set`, `cache` | read from the API server, with limits on time and memory |
//! | `error`, `event_limiter` | describe the client's errors, and limit repeated Events |
//! | `metadata`, `pod`, `stateful_set` | read facts from those objects |
//! | `backup_heartbeat` | reads the records about the job backup on the Lease `dkron-ha-scheduler` |
//! | `leader_service` | names the Service that routes to the Raft leader, and reads its endpoints |
//! | `manifest`, `quantity`, `selector`, `token` | parse or evaluate Kubernetes' formats |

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
