//! The serving certificate: a validated certificate chain with its private key, which the TLS server presents.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::error::X509Error;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::validity::Validity;
use super::{Leaf, provider};

/// Why a certificate chain and a key cannot be served.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServingCertError {
    #[error("the certificate is not valid PEM: {0}")]
    ChainPem(String),
    #[error("found no CERTIFICATE block; put the server's certificate first, followed by any intermediates")]
    NoCertificate,
    /// A certificate of the chain cannot be parsed. `position` is its place in the chain, counting from 1.
    #[error("cannot parse certificate {position} of the chain: {reason}")]
    InvalidCertificate { position: usize, reason: String },
    #[error(
        "the certificate's extended key usage does not allow server authentication; \
         issue it with usage \"server auth\""
    )]
    NoServerAuth,
    /// The leaf has no DNS name or IP address among its subject alternative names. Clients only match the host against
    /// those, not against the common name.
    #[error("the certificate has no DNS name or IP address in its subject alternative names; issue it with dnsNames")]
    NoNames,
    #[error("the private key is not valid PEM: {0}")]
    KeyPem(String),
    #[error("found no unencrypted PRIVATE KEY, EC PRIVATE KEY or RSA PRIVATE KEY block")]
    NoKey,
    #[error("cannot load the private key: {0}")]
    InvalidKey(String),
    #[error(
        "the private key does not match the first certificate; \
         use the key that was issued with the server's certificate, and put that certificate first"
    )]
    KeyMismatch,
}

impl ServingCertError {
    /// Whether the error concerns only the private key, and not the certificate chain.
    pub fn is_key_error(&self) -> bool {
        matches!(self, Self::KeyPem(_) | Self::NoKey | Self::InvalidKey(_))
    }
}

/// A certificate chain and the private key that matches its leaf.
#[derive(Debug)]
pub struct ServingCert {
    certified_key: Arc<CertifiedKey>,
    validity: Validity,
    names: Vec<String>,
}

impl ServingCert {
    /// Loads a chain (leaf first) and a key, and checks that a client could accept them: every certificate parses, the
    /// leaf allows server authentication and names a host, and the key matches the leaf. Does not check the validity
    /// period.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, ServingCertError> {
        let chain = CertificateDer::pem_slice_iter(chain)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| ServingCertError::ChainPem(error.to_string()))?;
        let Some(leaf) = chain.first() else { return Err(ServingCertError::NoCertificate) };
        let (validity, names) = validate_leaf(leaf)?;
        for (index, certificate) in chain.iter().enumerate().skip(1) {
            parse_x509(index + 1, certificate)?;
        }
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| match error {
            rustls::pki_types::pem::Error::NoItemsFound => ServingCertError::NoKey,
            error => ServingCertError::KeyPem(error.to_string()),
        })?;
        let key = provider()
            .key_provider
            .load_private_key(key)
            .map_err(|error| ServingCertError::InvalidKey(error.to_string()))?;
        let certified_key = CertifiedKey::new(chain, key);
        certified_key.keys_match().map_err(|_| ServingCertError::KeyMismatch)?;
        Ok(Self { certified_key: Arc::new(certified_key), validity, names })
    }

    pub fn certified_key(&self) -> &Arc<CertifiedKey> {
        &self.certified_key
    }

    /// Returns the chain, leaf first.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified_key.cert
    }

    /// Returns the validity period of the leaf.
    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// Returns the leaf's DNS names and IP addresses, in the order in which it lists them.
    pub fn names(&self) -> &[String] {
        &self.names
    }
}

impl TryFrom<&Leaf> for ServingCert {
    type Error = ServingCertError;

    fn try_from(leaf: &Leaf) -> Result<Self, ServingCertError> {
        Self::from_pem(leaf.certificate_pem.as_bytes(), leaf.key_pem.as_bytes())
    }
}

/// Parses one certificate of a chain. `position` is only used in the error.
fn parse_x509<'a>(position: usize, der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, ServingCertError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err(ServingCertError::InvalidCertificate { position, reason: "it has trailing data".into() }),
        Err(error) => Err(ServingCertError::InvalidCertificate { position, reason: error.to_string() }),
    }
}

/// Checks that the leaf is a server certificate, and returns its validity period and its hosts.
fn validate_leaf(der: &CertificateDer<'_>) -> Result<(Validity, Vec<String>), ServingCertError> {
    let leaf = parse_x509(1, der)?;
    let invalid = |error: X509Error| ServingCertError::InvalidCertificate { position: 1, reason: error.to_string() };
    // A certificate without an extended key usage may be used for any purpose (RFC 5280, section 4.2.1.12).
    if let Some(usage) = leaf.extended_key_usage().map_err(invalid)?
        && !usage.value.server_auth
        && !usage.value.any
    {
        return Err(ServingCertError::NoServerAuth);
    }
    let names: Vec<String> = leaf
        .subject_alternative_name()
        .map_err(invalid)?
        .map(|extension| extension.value.general_names.iter().filter_map(to_host).collect())
        .unwrap_or_default();
    if names.is_empty() {
        return Err(ServingCertError::NoNames);
    }
    Ok((Validity::of(&leaf), names))
}

fn to_host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => to_ip_address(bytes).map(|address| address.to_string()),
        _ => None,
    }
}

fn to_ip_address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(ipv4) = <[u8; 4]>::try_from(bytes) {
        return Some(ipv4.into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::ExtendedKeyUsagePurpose;

    use super::*;
    use crate::pki::CertificateAuthority;
    use crate::pki::test_data::{new_ca, self_signed};

    fn sign_leaf(ca: &CertificateAuthority) -> Leaf {
        let hosts = ["a.example".to_owned(), "10.0.0.1".to_owned(), "::1".to_owned()];
        ca.sign_leaf(&hosts, SystemTime::now(), Duration::from_secs(3_600)).unwrap()
    }

    fn load_error(chain: &str, key: &str) -> ServingCertError {
        ServingCert::from_pem(chain.as_bytes(), key.as_bytes()).unwrap_err()
    }

    #[test]
    fn loads_a_leaf_with_or_without_its_ca_in_the_chain() {
        let ca = new_ca();
        let leaf = sign_leaf(&ca);
        let leaf_only = ServingCert::try_from(&leaf).unwrap();
        assert_eq!(leaf_only.names(), ["a.example", "10.0.0.1", "::1"]);
        let chain = format!("{}{}", leaf.certificate_pem, ca.certificate_pem());
        assert_eq!(ServingCert::from_pem(chain.as_bytes(), leaf.key_pem.as_bytes()).unwrap().chain().len(), 2);
    }

    #[test]
    fn rejects_a_mismatched_key_and_a_chain_in_the_wrong_order() {
        let ca = new_ca();
        let first = sign_leaf(&ca);
        let second = sign_leaf(&ca);
        assert_eq!(load_error(&first.certificate_pem, &second.key_pem), ServingCertError::KeyMismatch);
        let wrong_order = format!("{}{}", ca.certificate_pem(), first.certificate_pem);
        assert_eq!(
            load_error(&wrong_order, &first.key_pem),
            ServingCertError::NoNames,
            "a CA certificate names no host"
        );
    }

    #[test]
    fn distinguishes_missing_from_truncated_pem_blocks() {
        let leaf = sign_leaf(&new_ca());
        assert_eq!(load_error("", &leaf.key_pem), ServingCertError::NoCertificate);
        assert_eq!(load_error(&leaf.key_pem, &leaf.certificate_pem), ServingCertError::NoCertificate);
        assert_eq!(load_error(&leaf.certificate_pem, ""), ServingCertError::NoKey);
        let encrypted = leaf.key_pem.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        assert_eq!(load_error(&leaf.certificate_pem, &encrypted), ServingCertError::NoKey);
        let truncated = &leaf.certificate_pem[..leaf.certificate_pem.len() / 2];
        assert!(matches!(load_error(truncated, &leaf.key_pem), ServingCertError::ChainPem(_)));
        let truncated = &leaf.key_pem[..leaf.key_pem.len() / 2];
        let error = load_error(&leaf.certificate_pem, truncated);
        assert!(matches!(error, ServingCertError::KeyPem(_)) && error.is_key_error(), "{error}");
    }

    #[test]
    fn reports_which_block_contains_garbage() {
        let leaf = sign_leaf(&new_ca());
        let garbage = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(load_error(garbage, &leaf.key_pem), ServingCertError::InvalidCertificate { position: 1, .. }));
        let chain = format!("{}{garbage}", leaf.certificate_pem);
        assert!(matches!(load_error(&chain, &leaf.key_pem), ServingCertError::InvalidCertificate { position: 2, .. }));
        let key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        assert!(matches!(load_error(&leaf.certificate_pem, key), ServingCertError::InvalidKey(_)));
    }

    #[test]
    fn rejects_a_leaf_that_is_not_a_server_certificate() {
        let (chain, key) = self_signed(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
        assert_eq!(load_error(&chain, &key), ServingCertError::NoServerAuth);
        let (chain, key) = self_signed(|params| params.subject_alt_names.clear());
        assert_eq!(load_error(&chain, &key), ServingCertError::NoNames);
        let (chain, key) = self_signed(|_| ());
        assert!(ServingCert::from_pem(chain.as_bytes(), key.as_bytes()).is_ok(), "the extended key usage is optional");
    }
}
