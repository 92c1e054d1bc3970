//! Support for the suites that run real Kubernetes components: child processes, credentials, flags and clients.

pub mod api;
pub mod ca;
pub mod command;
pub mod credentials;
pub mod flags;
pub mod kubectl;
pub mod process;
mod reader;
pub mod stopwatch;
