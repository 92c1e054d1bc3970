//! The TLS configuration of the HTTPS port: TLS 1.2 or 1.3, and HTTP/1.1 only.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use tokio_rustls::TlsAcceptor;

use crate::pki::{CertResolver, provider};

/// Returns an acceptor that presents the certificate that `served` holds at the time of each handshake.
///
/// # Errors
/// Fails if the crypto provider lacks TLS 1.2 or 1.3. The built-in provider supports both.
pub fn acceptor(served: Arc<CertResolver>) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_no_client_auth()
        .with_cert_resolver(served);
    // The API server's webhook client only offers HTTP/1.1.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Disable TLS session resumption. The API server reuses connections and never resumes sessions, so nothing is lost,
    // and every new connection is then sure to see the current certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(TlsAcceptor::from(Arc::new(config)))
}
