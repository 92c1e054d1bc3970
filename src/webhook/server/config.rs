//! The settings of the webhook server.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;

use super::limits::Limits;
use super::metrics::new_registry;
use crate::common::names::port;
use crate::pki::CertSource;
use crate::pki::ca::TrustStatus;

pub struct Config {
    /// The address of the HTTPS port. `[::]` also accepts IPv4, and falls back to `0.0.0.0` on hosts without IPv6.
    pub webhook_addr: SocketAddr,
    /// The address of the plain HTTP port for probes and metrics.
    pub admin_addr: SocketAddr,
    pub certificates: CertSource,
    /// How often the certificate files are checked for changes.
    pub certificate_poll_interval: Duration,
    /// The last observed state of the CA and the webhook configuration. The replica is only ready if the `caBundle` of
    /// that configuration trusts the served certificate. `None` when running without Kubernetes.
    pub ca_status: Option<Arc<TrustStatus>>,
    /// The metrics that `/metrics` exports beside the server's own.
    pub registry: Registry,
    pub limits: Limits,
    pub drain: Drain,
}

/// The timing of a graceful shutdown.
#[derive(Clone, Copy, Debug)]
pub struct Drain {
    /// How long the server keeps serving after it becomes unready. This gives every API server time to learn that this
    /// replica is no longer an endpoint.
    pub delay: Duration,
    /// How long idle connections stay open after the server becomes unready. An API server may reuse an idle connection
    /// for 90 s before closing it. If the webhook closed the connection first, a request that was just being sent would
    /// be lost.
    pub idle_timeout: Duration,
    /// In the last stage of a graceful shutdown, after the listener has been closed, how long in-flight requests may
    /// take to finish.
    pub finish_timeout: Duration,
}

/// How long idle connections stay open during a graceful shutdown: slightly longer than the 90 s for which an API
/// server keeps an idle connection.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(92);

impl Drain {
    /// Returns the default timing of a graceful shutdown, in which the server keeps serving for `delay` after it
    /// becomes unready. With a zero delay, the server does not wait for idle connections either, only for in-flight
    /// requests.
    pub fn with_delay(delay: Duration) -> Self {
        let idle = if delay.is_zero() { Duration::ZERO } else { DRAIN_IDLE_TIMEOUT };
        Self { delay, idle_timeout: idle, finish_timeout: Duration::from_secs(10) }
    }
}

impl Default for Drain {
    fn default() -> Self {
        Self::with_delay(Duration::from_secs(12))
    }
}

/// Why the server failed to start, or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("failed to set up TLS")]
    Tls(#[from] rustls::Error),
    #[error("cannot listen on {address} ({purpose})")]
    Listen {
        /// Which port could not be opened: `webhook` or `admin`.
        purpose: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    /// A background task exited although no shutdown was requested.
    #[error("a background task of the server exited unexpectedly: {0}")]
    TaskExited(String),
}

impl Config {
    /// Returns the default settings, which listen on all addresses.
    pub fn new(certificates: CertSource) -> Self {
        Self {
            webhook_addr: (Ipv6Addr::UNSPECIFIED, port::WEBHOOK).into(),
            admin_addr: (Ipv6Addr::UNSPECIFIED, port::ADMIN).into(),
            certificates,
            certificate_poll_interval: Duration::from_secs(10),
            ca_status: None,
            registry: new_registry(),
            limits: Limits::default(),
            drain: Drain::default(),
        }
    }
}
