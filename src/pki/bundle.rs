//! A CA bundle, and the verification of a serving certificate against it as the API server would do it.
//!
//! The API server uses Go's verifier. To predict its result, this module adds three rules to those of rustls:
//!
//! - Entries of the bundle that cannot be parsed are skipped.
//! - A CA only counts while its own certificate is valid.
//! - A serving certificate that is itself in the bundle is trusted directly.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;

use super::encoding::encode_pem;
use super::load::CaInfo;
use super::{ServingCert, provider};

/// An ordered list of trusted certificates, without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bundle(Vec<CertificateDer<'static>>);

/// Why a client that trusts a bundle would reject a serving certificate.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("the CA bundle contains no certificate")]
    EmptyBundle,
    #[error("the CA bundle contains no CA certificate that is currently valid")]
    NoValidCa,
    /// The serving certificate is itself in the bundle, but is outside its validity period.
    #[error("the certificate has expired or is not valid yet")]
    NotValidNow,
    #[error("{0:?} is neither a DNS name nor an IP address")]
    InvalidHost(String),
    #[error("certificate verification failed: {0}")]
    Rejected(#[from] rustls::Error),
}

impl Bundle {
    /// Parses PEM text, and skips everything that is not a certificate block.
    pub fn from_pem(pem: &[u8]) -> Self {
        CertificateDer::pem_slice_iter(pem).filter_map(Result::ok).collect()
    }

    /// Encodes the bundle for `caBundle`. Equal bundles always give the same text.
    pub fn to_pem(&self) -> String {
        self.0.iter().map(encode_pem).collect()
    }

    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.0.iter().any(|trusted| trusted == certificate)
    }

    /// Checks that a client that trusts this bundle would accept `cert` for `host` at `now`.
    ///
    /// # Errors
    /// Returns the reason why the client would reject the certificate.
    pub fn verify(&self, cert: &ServingCert, host: &str, now: SystemTime) -> Result<(), VerifyError> {
        let [leaf, intermediates @ ..] = cert.chain() else { return Err(VerifyError::EmptyBundle) };
        if self.0.is_empty() {
            return Err(VerifyError::EmptyBundle);
        }
        let name = ServerName::try_from(host).map_err(|_| VerifyError::InvalidHost(host.to_owned()))?;
        if self.contains(leaf) {
            if !cert.validity().is_valid_at(now) {
                return Err(VerifyError::NotValidNow);
            }
            return Ok(verify_server_name(&ParsedCertificate::try_from(leaf)?, &name)?);
        }
        let mut roots = RootCertStore::empty();
        for certificate in &self.0 {
            if CaInfo::parse(certificate).is_ok_and(|ca| ca.validity.is_valid_at(now)) {
                // Skip a CA that rustls cannot use as a trust anchor. Another one may still verify the certificate.
                _ = roots.add(certificate.clone());
            }
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .map_err(|_| VerifyError::NoValidCa)?;
        let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        verifier.verify_server_cert(leaf, intermediates, &name, &[], now)?;
        Ok(())
    }
}

/// Keeps the first occurrence of each certificate.
impl FromIterator<CertificateDer<'static>> for Bundle {
    fn from_iter<I: IntoIterator<Item = CertificateDer<'static>>>(certificates: I) -> Self {
        let mut bundle = Self::default();
        for certificate in certificates {
            if !bundle.contains(&certificate) {
                bundle.0.push(certificate);
            }
        }
        bundle
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, IsCa};

    use super::*;
    use crate::pki::test_data::{issue, new_ca, self_signed};

    const CA_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

    #[test]
    fn skips_entries_that_cannot_be_parsed() {
        let now = SystemTime::now();
        let (ca, cert) = issue(now, CA_LIFETIME);
        let garbage = concat!(
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
            "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n",
        );
        let bundle = Bundle::from_pem(format!("# a comment\n{garbage}{}", ca.certificate_pem()).as_bytes());
        bundle.verify(&cert, "a.example", now).unwrap();
        assert!(bundle.verify(&cert, "b.example", now).is_err());
        let only_garbage = Bundle::from_pem(garbage.as_bytes());
        assert!(matches!(only_garbage.verify(&cert, "a.example", now), Err(VerifyError::NoValidCa)));
        assert!(matches!(Bundle::from_pem(b"x").verify(&cert, "a.example", now), Err(VerifyError::EmptyBundle)));
    }

    #[test]
    fn an_expired_ca_verifies_nothing() {
        let now = SystemTime::now();
        let (ca, _) = issue(now - 2 * CA_LIFETIME, CA_LIFETIME);
        // The leaf is signed after the CA has expired. The error must blame the CA, not the leaf.
        let cert = ca.issue_serving_cert(&["a.example".into()], now, CA_LIFETIME).unwrap();
        let bundle = Bundle::from_pem(ca.certificate_pem().as_bytes());
        assert!(matches!(bundle.verify(&cert, "a.example", now), Err(VerifyError::NoValidCa)));
        bundle.verify(&cert, "a.example", now - 3 * CA_LIFETIME / 2).unwrap_err();
        let (other, _) = issue(now, CA_LIFETIME);
        let both = Bundle::from_pem(format!("{}{}", other.certificate_pem(), ca.certificate_pem()).as_bytes());
        assert!(both.verify(&cert, "a.example", now).is_err());
    }

    #[test]
    fn trusts_a_serving_certificate_that_is_in_the_bundle() {
        for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::ExplicitNoCa] {
            let (pem, key) = self_signed(|params| params.is_ca = is_ca);
            let cert = ServingCert::from_pem(pem.as_bytes(), key.as_bytes()).unwrap();
            let bundle = Bundle::from_pem(pem.as_bytes());
            bundle.verify(&cert, "a.example", SystemTime::now()).unwrap();
            assert!(bundle.verify(&cert, "b.example", SystemTime::now()).is_err());
            let too_early = SystemTime::UNIX_EPOCH;
            assert!(matches!(bundle.verify(&cert, "a.example", too_early), Err(VerifyError::NotValidNow)));
        }
    }

    #[test]
    fn round_trips_through_pem_without_duplicates() {
        let (first, other) = (new_ca(), new_ca());
        let text = format!("{}{}{}", first.certificate_pem(), other.certificate_pem(), first.certificate_pem());
        let bundle = Bundle::from_pem(text.as_bytes());
        assert_eq!(bundle.certificates(), [first.certificate().clone(), other.certificate().clone()]);
        assert_eq!(Bundle::from_pem(bundle.to_pem().as_bytes()), bundle);
        assert!(bundle.to_pem().starts_with("-----BEGIN CERTIFICATE-----\n") && bundle.to_pem().ends_with("-----\n"));
    }
}
