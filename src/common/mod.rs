//! Names, error codes, settings and data types that several components share. Nothing here uses the rest of the crate.

pub mod diagnostics;
pub mod dkron_args;
pub mod names;

#[cfg(feature = "webhook")]
pub mod config;
#[cfg(feature = "webhook")]
pub mod k8s;
