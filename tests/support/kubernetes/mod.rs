//! Support for the suites that run real Kubernetes components: child processes, certificates and `kubectl`.

pub mod ca;
pub mod command;
pub mod kubectl;
pub mod process;
pub mod stopwatch;
