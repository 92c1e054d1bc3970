//! Where the webhook gets its serving certificate: from files, from the built-in CA, or from an ephemeral CA.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use super::files::{CertDir, CertDirError};
use super::issue::{CertificateAuthority, IssueError, LONG_CA_LIFETIME};
use super::serving_cert::ServingCert;

/// The certificate to start with, and the directory to reload it from, if any.
pub struct CertSource {
    pub initial: Arc<ServingCert>,
    /// The directory to poll for new certificates. It is `None` with the built-in CA, whose reconciler puts renewed
    /// certificates into the `CertResolver` directly.
    pub files: Option<CertDir>,
}

impl CertSource {
    /// Loads the certificate from a directory that contains `tls.crt` and `tls.key`.
    ///
    /// # Errors
    /// Fails if the directory has no usable certificate and key.
    pub fn from_directory(path: impl Into<PathBuf>) -> Result<Self, CertDirError> {
        let (files, cert) = CertDir::open(path)?;
        Ok(Self { initial: Arc::new(cert), files: Some(files) })
    }

    /// Creates a source that serves `cert` and never reloads it. Renewing it is up to the caller.
    pub fn from_cert(cert: Arc<ServingCert>) -> Self {
        Self { initial: cert, files: None }
    }

    /// Issues a certificate from a new CA that is not stored anywhere. Also returns the CA certificate as PEM, which
    /// clients must be configured to trust.
    ///
    /// # Errors
    /// Fails if a host is invalid, or if the system provides no randomness.
    pub fn ephemeral(hosts: &[String], now: SystemTime) -> Result<(Self, String), IssueError> {
        let ca = CertificateAuthority::create("dkron-ha ephemeral authority", now, LONG_CA_LIFETIME)?;
        let cert = ca.issue_serving_cert(hosts, now, LONG_CA_LIFETIME)?;
        Ok((Self::from_cert(Arc::new(cert)), ca.certificate_pem().to_owned()))
    }
}
