//! What `serve` is told.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::accounts::Accounts;
use super::limits::Limits;
use crate::common::names::port;
use crate::pki::Source;
use crate::pki::ca::Board;

/// Everything that `serve` is told.
pub struct Config {
    /// Address of the HTTPS port. `[::]` also takes IPv4, and becomes `0.0.0.0` where there is no IPv6.
    pub webhook: SocketAddr,
    /// Address of the admin port.
    pub admin: SocketAddr,
    /// Where certificates come from.
    pub certificates: Source,
    /// How often to look for new ones.
    pub certificate_poll: Duration,
    /// What was last seen of the registration, where there is a cluster: readiness asks whether it trusts the certificate.
    pub board: Option<Arc<Board>>,
    /// Accounts that pods need, where there is a controller that makes them.
    pub accounts: Option<Accounts>,
    /// Limits.
    pub limits: Limits,
    /// The way out.
    pub drain: Drain,
}

/// How the server ends.
#[derive(Clone, Copy, Debug)]
pub struct Drain {
    /// How long everything is still served after readiness is gone: until every API server has learnt that this replica
    /// is no endpoint any more.
    pub delay: Duration,
    /// How long, from the same moment, a connection that asks nothing is left to its client. An API server closes it after 90 s
    /// and may use it until then; if it were closed here while a review is on its way, that review would be lost.
    pub idle: Duration,
    /// How long requests may take to finish after both.
    pub finish: Duration,
}

/// A little more than an API server keeps a connection that it does not use.
const KEPT: Duration = Duration::from_secs(92);

impl Drain {
    /// The usual way out with this delay. Without one nobody is waited for but those who have asked.
    pub fn of(delay: Duration) -> Self {
        let idle = if delay.is_zero() { Duration::ZERO } else { KEPT };
        Self { delay, idle, finish: Duration::from_secs(10) }
    }
}

impl Default for Drain {
    fn default() -> Self {
        Self::of(Duration::from_secs(12))
    }
}

/// Why the server did not start, or ended other than asked.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// TLS could not be set up.
    #[error("TLS could not be set up")]
    Tls(#[from] rustls::Error),
    /// A port could not be opened.
    #[error("cannot listen on {address} ({purpose})")]
    Listen {
        /// `webhook` or `admin`.
        purpose: &'static str,
        /// The address.
        address: SocketAddr,
        /// What the system said.
        source: io::Error,
    },
    /// A part of the server ended although nobody asked.
    #[error("a part of the server ended unexpectedly: {0}")]
    Ended(String),
}

impl Config {
    /// The contract's ports on all addresses, and the defaults of everything else.
    pub fn new(certificates: Source) -> Self {
        Self {
            webhook: (Ipv6Addr::UNSPECIFIED, port::WEBHOOK).into(),
            admin: (Ipv6Addr::UNSPECIFIED, port::ADMIN).into(),
            certificates,
            certificate_poll: Duration::from_secs(10),
            board: None,
            accounts: None,
            limits: Limits::default(),
            drain: Drain::default(),
        }
    }
}
