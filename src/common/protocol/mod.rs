//! What wrappers exchange with each other, with their sidecars and with `dkron-ha status`.
//!
//! Pods of different releases run side by side, so fields may be added here, but never changed or removed.

pub mod desired;
pub mod desired_file;
pub mod notices;
pub mod state;
