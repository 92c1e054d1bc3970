//! Support for the suites that run real Kubernetes components: child processes, certificates and `kubectl`.
#![allow(dead_code, reason = "each suite uses only part of this module")]

pub mod ca;
pub mod command;
pub mod kubectl;
pub mod process;
pub mod stopwatch;
pub mod wait;
