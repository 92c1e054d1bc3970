//! The settings of an installation, and the options that annotations can override for one workload.

pub mod options;
pub mod settings;
