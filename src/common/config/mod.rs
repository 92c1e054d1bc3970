//! The settings of an installation, and the options that annotations can override for one workload.

pub mod defaults_version;
pub mod options;
pub mod settings;
