//! dkron's settings: what the user has configured, and what the wrapper changes.

pub mod command;
pub mod config_file;
