//! The settings of a dkron-ha installation. The CLI builds them once at startup, and they never change afterwards.

use crate::common::config::options::Options;
use crate::common::names::{object, port};

#[derive(Clone, Debug)]
pub struct Settings {
    /// The webhook's own namespace. Nothing in it is ever injected.
    pub namespace: String,
    pub ports: Ports,
    /// The defaults for all options that a pod can override with an annotation.
    pub options: Options,
}

/// The ports that dkron-ha listens on. They are configurable because the defaults can clash under `hostNetwork`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The webhook's HTTPS port.
    pub webhook: u16,
    /// Metrics and probes of `dkron-ha serve`.
    pub admin: u16,
    /// The wrapper's port in every dkron pod.
    pub wrapper: u16,
    /// The sidecar's port in every dkron server pod.
    pub sidecar: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self { webhook: port::WEBHOOK, admin: port::ADMIN, wrapper: port::WRAPPER, sidecar: port::SIDECAR }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self { namespace: object::INSTALLATION.into(), ports: Ports::default(), options: Options::builtin() }
    }
}
