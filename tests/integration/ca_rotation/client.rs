//! The API server's TLS client. It verifies the webhook's certificate with its own clock and its own copy of the
//! `caBundle`.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dkron_ha::pki::load::CaInfo;
use dkron_ha::pki::{Bundle, ValidityStatus, provider};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};
use tokio::runtime::Runtime;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::api_server::HOST;

#[derive(Debug)]
struct FixedClock(SystemTime);

impl TimeProvider for FixedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.0.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO)))
    }
}

/// Performs real TLS handshakes over an in-memory stream.
pub struct TlsClient {
    runtime: Runtime,
}

impl TlsClient {
    pub fn new() -> Self {
        Self { runtime: tokio::runtime::Builder::new_current_thread().build().expect("failed to start a runtime") }
    }

    /// Performs one handshake as a client that trusts `ca_bundle` (PEM) and whose clock shows `now`.
    pub fn handshake(&self, acceptor: &TlsAcceptor, ca_bundle: &[u8], now: SystemTime) -> io::Result<()> {
        // Go does not trust a CA outside its validity period. rustls ignores a root's dates, so they are checked here.
        let mut roots = RootCertStore::empty();
        for certificate in Bundle::from_pem(ca_bundle).certificates() {
            if CaInfo::parse(certificate).is_ok_and(|ca| ca.validity.status_at(now) == ValidityStatus::Valid) {
                roots.add(certificate.clone()).map_err(io::Error::other)?;
            }
        }
        let config = ClientConfig::builder_with_details(provider(), Arc::new(FixedClock(now)))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let server_name = ServerName::try_from(HOST).map_err(io::Error::other)?;
        self.runtime.block_on(async {
            let (client_end, server_end) = tokio::io::duplex(16 * 1024);
            let connector = TlsConnector::from(Arc::new(config));
            // Run both ends of the handshake, and ignore the server's result. Only the client's verification matters.
            let (client_result, _server_result) =
                tokio::join!(connector.connect(server_name, client_end), acceptor.accept(server_end));
            client_result.map(|_| ())
        })
    }
}
