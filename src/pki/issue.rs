//! Creates CAs and signs leaf certificates. All keys are ECDSA P-256.
//!
//! Validity periods and key usages are always set explicitly, because rcgen's defaults are valid from 1975 to 4096 and
//! allow every usage.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::{CertificateDer, ServerName};
use time::OffsetDateTime;

use super::serving_cert::{ServingCert, ServingCertError};
use super::validity::{Validity, unix_seconds};

/// How far `notBefore` is set in the past. A certificate is then accepted even if the issuer's clock is an hour ahead
/// and the client's is an hour behind.
pub const BACKDATE: Duration = Duration::from_secs(3 * 60 * 60);
/// The lifetime of a CA that is never rotated, such as the in-memory CA that `CertSource::ephemeral` creates.
pub const LONG_CA_LIFETIME: Duration = Duration::from_secs(3_650 * SECONDS_PER_DAY);
/// The lifetime of the leaf certificates that the built-in CA signs.
pub const LEAF_LIFETIME: Duration = Duration::from_secs(7 * SECONDS_PER_DAY);

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The list of hosts is empty. A certificate needs at least one, because clients only match the host against the
    /// subject alternative names.
    #[error("a server certificate needs at least one DNS name or IP address")]
    NoHost,
    #[error("{0:?} is neither a DNS name nor an IP address")]
    InvalidHost(String),
    #[error("the certificate's validity period is out of range; check the system clock")]
    DateOutOfRange,
    /// Generating a key or a signature failed.
    #[error("failed to generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    /// The new certificate and its key failed validation.
    #[error(transparent)]
    ServingCert(#[from] ServingCertError),
}

/// A CA certificate with its private key.
pub struct CertificateAuthority {
    pub(super) issuer: Issuer<'static, KeyPair>,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) certificate_pem: String,
    pub(super) validity: Validity,
}

/// A newly signed server certificate and its private key.
pub struct Leaf {
    pub certificate_pem: String,
    /// The private key in PKCS #8.
    pub key_pem: String,
}

impl CertificateAuthority {
    /// Generates a key and a self-signed CA certificate, valid from [`BACKDATE`] before `now` to `lifetime` after it.
    ///
    /// # Errors
    /// Fails if the system provides no randomness, or if the validity period is out of range.
    pub fn create(common_name: &str, now: SystemTime, lifetime: Duration) -> Result<Self, IssueError> {
        let validity = backdated_validity(now, lifetime);
        let mut params = base_params(common_name, validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        let certificate_pem = certificate.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate: certificate.into(), certificate_pem, validity })
    }

    /// Returns the CA certificate as PEM, the form that goes into a `caBundle`.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the CA certificate as DER, the form in which certificates are compared.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Returns the private key as PKCS #8 PEM. Keep it secret: the API server trusts whatever this key signs.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// Generates a key and signs a server certificate for `hosts`, which are DNS names or IP addresses. The certificate
    /// expires after `lifetime`, or with the CA if that is sooner.
    ///
    /// # Errors
    /// Fails if `hosts` is empty or contains an invalid host, or if the system provides no randomness.
    pub fn sign_leaf(&self, hosts: &[String], now: SystemTime, lifetime: Duration) -> Result<Leaf, IssueError> {
        let mut validity = backdated_validity(now, lifetime);
        validity.not_after = validity.not_after.min(self.validity.not_after);
        let mut params = base_params("dkron-ha", validity)?;
        params.subject_alt_names = hosts.iter().map(|host| subject_alt_name(host)).collect::<Result<_, _>>()?;
        if params.subject_alt_names.is_empty() {
            return Err(IssueError::NoHost);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(Leaf { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() })
    }

    /// Signs a server certificate as `sign_leaf` does, and loads it for the TLS server.
    ///
    /// # Errors
    /// Fails if the certificate cannot be signed or loaded.
    pub fn issue_serving_cert(
        &self,
        hosts: &[String],
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<ServingCert, IssueError> {
        let leaf = self.sign_leaf(hosts, now, lifetime)?;
        Ok(ServingCert::try_from(&leaf)?)
    }
}

fn backdated_validity(now: SystemTime, lifetime: Duration) -> Validity {
    let now = unix_seconds(now);
    Validity {
        not_before: now.saturating_sub_unsigned(BACKDATE.as_secs()),
        not_after: now.saturating_add_unsigned(lifetime.as_secs()),
    }
}

/// Returns the parameters that CA and leaf certificates have in common.
fn base_params(common_name: &str, validity: Validity) -> Result<CertificateParams, IssueError> {
    let to_date = |seconds| OffsetDateTime::from_unix_timestamp(seconds).map_err(|_| IssueError::DateOutOfRange);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = to_date(validity.not_before)?;
    params.not_after = to_date(validity.not_after)?;
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn subject_alt_name(host: &str) -> Result<SanType, IssueError> {
    let invalid_host = || IssueError::InvalidHost(host.to_owned());
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    // A wildcard is valid in a certificate but not as a server name, so validate the name without it.
    let without_wildcard = host.strip_prefix("*.").unwrap_or(host);
    match ServerName::try_from(without_wildcard) {
        Ok(ServerName::DnsName(_)) => Ok(SanType::DnsName(host.try_into().map_err(|_| invalid_host())?)),
        _ => Err(invalid_host()),
    }
}

/// Omits the private key.
impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAuthority").field("validity", &self.validity).finish_non_exhaustive()
    }
}

/// Omits the private key.
impl fmt::Debug for Leaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaf").field("certificate_pem", &self.certificate_pem).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use rustls::pki_types::pem::PemObject;
    use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Extension};

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(NOW)
    }

    fn der(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    fn hosts(names: &[&str]) -> Vec<String> {
        names.iter().map(|&name| name.to_owned()).collect()
    }

    #[test]
    fn sets_validity_key_usages_and_names_explicitly() {
        let ca = CertificateAuthority::create("test CA", now(), LONG_CA_LIFETIME).unwrap();
        let leaf = ca.sign_leaf(&hosts(&["a.b.svc", "127.0.0.1", "::1"]), now(), LEAF_LIFETIME).unwrap();
        let leaf_der = der(&leaf.certificate_pem);
        let ca_der = der(ca.certificate_pem());
        let (_, leaf) = X509Certificate::from_der(&leaf_der).unwrap();
        let (_, ca) = X509Certificate::from_der(&ca_der).unwrap();

        let now = i64::try_from(NOW).unwrap();
        assert_eq!(leaf.validity().not_before.timestamp(), now - 3 * 3_600);
        assert_eq!(leaf.validity().not_after.timestamp(), now + 7 * 86_400);
        assert_eq!(ca.validity().not_after.timestamp(), now + 3_650 * 86_400);

        assert!(!leaf.is_ca() && ca.is_ca());
        assert!(leaf.key_usage().unwrap().unwrap().value.digital_signature());
        let usage = leaf.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.server_auth && !usage.client_auth && !usage.any);
        assert_eq!(ca.basic_constraints().unwrap().unwrap().value.path_len_constraint, Some(0));

        let names = &leaf.subject_alternative_name().unwrap().unwrap().value.general_names;
        assert!(matches!(names[0], GeneralName::DNSName("a.b.svc")));
        assert!(matches!(names[1], GeneralName::IPAddress([127, 0, 0, 1])));
        assert!(matches!(names[2], GeneralName::IPAddress(bytes) if bytes.len() == 16));
        let identifies_issuer = |extension: &X509Extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(issuer) => issuer.key_identifier.is_some(),
            _ => false,
        };
        assert!(leaf.extensions().iter().any(identifies_issuer));
    }

    #[test]
    fn serial_numbers_are_long_and_unique() {
        let ca = CertificateAuthority::create("test CA", now(), LONG_CA_LIFETIME).unwrap();
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..20 {
            let leaf = ca.sign_leaf(&hosts(&["a"]), now(), LEAF_LIFETIME).unwrap();
            let leaf = der(&leaf.certificate_pem);
            let (_, leaf) = X509Certificate::from_der(&leaf).unwrap();
            // RFC 5280, section 4.1.2.2, limits a serial number to 20 bytes.
            assert!((16..=20).contains(&leaf.raw_serial().len()));
            assert!(seen.insert(leaf.raw_serial().to_vec()));
        }
    }

    #[test]
    fn a_leaf_does_not_outlive_its_ca() {
        let ca = CertificateAuthority::create("test CA", now(), Duration::from_secs(3_600)).unwrap();
        let leaf = ca.sign_leaf(&hosts(&["a"]), now(), LEAF_LIFETIME).unwrap();
        let leaf = der(&leaf.certificate_pem);
        let (_, leaf) = X509Certificate::from_der(&leaf).unwrap();
        assert_eq!(leaf.validity().not_after.timestamp(), ca.validity().not_after);
    }

    #[test]
    fn rejects_an_invalid_host_and_names_it() {
        let ca = CertificateAuthority::create("test CA", now(), LONG_CA_LIFETIME).unwrap();
        for invalid in ["", "with space", "http://a.b", "-", "a..b", "ü.example"] {
            let error = ca.sign_leaf(&hosts(&["good.example", invalid]), now(), LEAF_LIFETIME).unwrap_err();
            assert!(matches!(&error, IssueError::InvalidHost(host) if host == invalid), "{invalid:?}: {error}");
        }
        assert!(matches!(ca.sign_leaf(&[], now(), LEAF_LIFETIME), Err(IssueError::NoHost)));
        assert!(ca.sign_leaf(&hosts(&["*.example.org"]), now(), LEAF_LIFETIME).is_ok());
    }

    #[test]
    fn debug_output_omits_private_keys() {
        let ca = CertificateAuthority::create("test CA", now(), LONG_CA_LIFETIME).unwrap();
        let leaf = ca.sign_leaf(&hosts(&["a"]), now(), LEAF_LIFETIME).unwrap();
        assert!(leaf.key_pem.contains("PRIVATE KEY"));
        assert!(!format!("{leaf:?}{ca:?}").contains("PRIVATE KEY"));
    }
}
