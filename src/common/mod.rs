//! Names, error codes, settings, data types and the handling of probe connections, which several components share.
//!
//! This module does not import any other part of the crate.

pub mod atomic_file;
pub mod clock;
pub mod connection_slots;
pub mod diagnostics;
pub mod dkron_args;
pub mod dkron_proto;
pub mod dkron_release;
pub mod hash;
pub mod moment;
pub(crate) mod mutex;
pub mod names;
pub mod process_name;
pub mod protocol;
pub mod text;

#[cfg(feature = "webhook")]
pub mod config;
#[cfg(feature = "webhook")]
pub mod job_error;
#[cfg(feature = "webhook")]
pub(crate) mod json_array;
#[cfg(feature = "webhook")]
pub mod k8s;
#[cfg(feature = "webhook")]
pub mod metrics;
#[cfg(feature = "webhook")]
pub mod probe_server;
