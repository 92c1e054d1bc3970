//! The data that wrappers exchange with each other, with their sidecars and with `dkron-ha status`.
//!
//! Pods of different releases run side by side, so the JSON format must stay compatible. Fields may be added, but never
//! changed or removed. The JSON names come from the Rust names: if you rename a field or a variant, keep the old name
//! with `#[serde(rename)]`.

pub mod announcement;
pub mod cluster_id;
pub mod desired;
pub mod desired_file;
pub mod diagnosis;
pub mod leave_request;
pub mod notices;
pub mod run_log;
pub mod runs;
pub mod state;
pub mod stop_runs;
pub mod zone;
