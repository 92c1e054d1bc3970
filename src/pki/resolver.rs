//! Hands the current serving certificate to new TLS connections.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::ServingCert;

/// The current serving certificate, shared by the TLS acceptor, the readiness check and the metrics.
#[derive(Debug)]
pub struct CertResolver(ArcSwap<ServingCert>);

impl CertResolver {
    pub fn new(cert: Arc<ServingCert>) -> Self {
        Self(ArcSwap::new(cert))
    }

    pub fn current(&self) -> Arc<ServingCert> {
        self.0.load_full()
    }

    /// Serves `cert` to new connections. Open connections are not affected.
    pub fn replace(&self, cert: Arc<ServingCert>) {
        self.0.store(cert);
    }
}

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(self.0.load().certified_key()))
    }
}
