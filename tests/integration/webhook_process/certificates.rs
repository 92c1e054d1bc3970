//! Generates the certificate that all replicas serve, and a TLS client configuration that trusts it.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, Result};
use dkron_ha::pki::{self, development};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

/// The host name that the API server verifies.
pub const SERVICE_HOST: &str = "dkron-ha.dkron-ha.svc";

/// Writes a certificate for [`SERVICE_HOST`] into `directory`, and returns a connector that trusts it. Like the API
/// server's webhook client, the connector offers only HTTP/1.1.
pub fn generate(directory: &Path) -> Result<TlsConnector> {
    let files = development::write(directory, &[SERVICE_HOST.to_owned()], SystemTime::now())?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(&files.ca)? {
        roots.add(certificate?)?;
    }
    let mut config = ClientConfig::builder_with_provider(pki::provider())
        .with_safe_default_protocol_versions()
        .context("configuring TLS")?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}
