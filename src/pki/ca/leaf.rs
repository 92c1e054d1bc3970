//! A serving certificate from the built-in CA, with the inputs that decide when it must be reissued.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use crate::pki::bundle::{Bundle, VerifyError};
use crate::pki::issue::{CertificateAuthority, IssueError, LEAF_LIFETIME};
use crate::pki::serving_cert::ServingCert;
use crate::pki::validity::Jitter;

#[derive(Clone, Debug)]
pub struct IssuedLeaf {
    pub cert: Arc<ServingCert>,
    /// The certificate of the CA that signed `cert`.
    pub issuer: CertificateDer<'static>,
    hosts: Vec<String>,
}

impl IssuedLeaf {
    /// Issues a serving certificate for `hosts`.
    ///
    /// # Errors
    /// Fails if `hosts` is empty, or if the system provides no randomness.
    pub fn new(ca: &CertificateAuthority, hosts: Vec<String>, now: SystemTime) -> Result<Self, IssueError> {
        let cert = Arc::new(ca.issue_serving_cert(&hosts, now, LEAF_LIFETIME)?);
        Ok(Self { cert, issuer: ca.certificate().clone(), hosts })
    }

    /// Whether the certificate was signed by `ca` for exactly `hosts`, and does not need renewal yet.
    pub fn is_up_to_date(&self, ca: &CertificateAuthority, hosts: &[String], now: SystemTime, jitter: Jitter) -> bool {
        let validity = self.cert.validity();
        // A leaf cannot outlive its CA, so renewing one that expires with the CA would gain nothing.
        let expires_with_ca = validity.not_after == ca.validity().not_after && validity.is_valid_at(now);
        let needs_renewal = !expires_with_ca && validity.is_renewal_due(now, jitter);
        self.issuer == *ca.certificate() && self.hosts == hosts && !needs_renewal
    }

    /// Checks that a client that trusts only the issuer accepts the certificate for every host.
    ///
    /// # Errors
    /// Returns the verification error. It means that the CA is unsuitable for signing the webhook's certificates.
    pub fn verify_against_issuer(&self, now: SystemTime) -> Result<(), VerifyError> {
        let bundle: Bundle = [self.issuer.clone()].into_iter().collect();
        self.hosts.iter().try_for_each(|host| bundle.verify(&self.cert, host, now))
    }
}
