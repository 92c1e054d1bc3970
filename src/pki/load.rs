//! Loads a stored CA from PEM, and validates it before it signs anything.

use rcgen::{Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::encoding::encode_pem;
use super::issue::CertificateAuthority;
use super::validity::Validity;

/// Why a certificate and a key cannot be used as a CA.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadCaError {
    #[error("cannot parse the CA certificate: {0}")]
    InvalidCertificate(String),
    /// The basic constraints or the key usage do not allow signing certificates.
    #[error("the certificate is not a CA certificate")]
    NotACa,
    #[error("cannot parse the CA's private key: {0}")]
    InvalidKey(String),
    #[error("the private key does not match the CA certificate")]
    KeyMismatch,
}

/// The information that can be read from a CA's certificate alone, without its private key.
pub struct CaInfo {
    pub validity: Validity,
    /// The common name of the certificate's subject, or an empty string if it has none.
    pub common_name: String,
}

impl CaInfo {
    /// Parses a CA certificate.
    ///
    /// # Errors
    /// Fails if the certificate is malformed, or is not allowed to sign other certificates.
    pub fn parse(certificate: &CertificateDer<'_>) -> Result<Self, LoadCaError> {
        let certificate = parse_x509(certificate)?;
        let constraints = certificate.basic_constraints().map_err(invalid_certificate)?;
        let usage = certificate.key_usage().map_err(invalid_certificate)?;
        let is_ca = constraints.is_some_and(|constraints| constraints.value.ca);
        let may_sign = usage.is_none_or(|usage| usage.value.key_cert_sign());
        if !is_ca || !may_sign {
            return Err(LoadCaError::NotACa);
        }
        let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        Ok(Self { validity: Validity::of(&certificate), common_name: common_name.unwrap_or_default().to_owned() })
    }
}

impl CertificateAuthority {
    /// Loads a CA from the first certificate in `certificate` and a PKCS #8 key. Does not check the validity period.
    ///
    /// # Errors
    /// Returns the first problem found with the certificate or the key.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, LoadCaError> {
        let der = CertificateDer::from_pem_slice(certificate).map_err(invalid_certificate)?;
        let validity = CaInfo::parse(&der)?.validity;
        let key = std::str::from_utf8(key).map_err(|error| LoadCaError::InvalidKey(error.to_string()))?;
        let key = KeyPair::from_pem(key).map_err(|error| LoadCaError::InvalidKey(error.to_string()))?;
        if key.public_key_raw() != parse_x509(&der)?.public_key().subject_public_key.data.as_ref() {
            return Err(LoadCaError::KeyMismatch);
        }
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(invalid_certificate)?;
        let certificate_pem = encode_pem(&der);
        Ok(Self { issuer, certificate: der, certificate_pem, validity })
    }
}

fn parse_x509<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, LoadCaError> {
    X509Certificate::from_der(der).map(|(_, certificate)| certificate).map_err(invalid_certificate)
}

fn invalid_certificate(error: impl std::fmt::Display) -> LoadCaError {
    LoadCaError::InvalidCertificate(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use rcgen::{BasicConstraints, CertificateParams, IsCa};

    use super::*;
    use crate::pki::Bundle;
    use crate::pki::issue::LEAF_LIFETIME;
    use crate::pki::test_data::new_ca;

    fn load_error(certificate: &str, key: &str) -> LoadCaError {
        CertificateAuthority::from_pem(certificate.as_bytes(), key.as_bytes()).unwrap_err()
    }

    #[test]
    fn a_loaded_ca_signs_trusted_certificates() {
        let original = new_ca();
        let loaded =
            CertificateAuthority::from_pem(original.certificate_pem().as_bytes(), original.key_pem().as_bytes())
                .unwrap();
        assert_eq!((loaded.certificate_pem(), loaded.validity()), (original.certificate_pem(), original.validity()));
        let now = SystemTime::now();
        let cert = loaded.issue_serving_cert(&["a.example".into()], now, LEAF_LIFETIME).unwrap();
        Bundle::from_pem(original.certificate_pem().as_bytes()).verify(&cert, "a.example", now).unwrap();
    }

    #[test]
    fn loads_a_ca_whose_subject_has_several_attributes() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "Beispiel GmbH & Söhne");
        params.distinguished_name.push(rcgen::DnType::CommonName, "root");
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let loaded = CertificateAuthority::from_pem(pem.as_bytes(), key.serialize_pem().as_bytes()).unwrap();
        let now = SystemTime::now();
        let cert = loaded.issue_serving_cert(&["a.example".into()], now, LEAF_LIFETIME).unwrap();
        Bundle::from_pem(pem.as_bytes()).verify(&cert, "a.example", now).unwrap();
        assert_eq!(CaInfo::parse(loaded.certificate()).unwrap().common_name, "root");
    }

    #[test]
    fn reports_each_kind_of_invalid_input() {
        let ca = new_ca();
        let other = new_ca();
        assert_eq!(load_error(ca.certificate_pem(), &other.key_pem()), LoadCaError::KeyMismatch);
        assert!(matches!(load_error("", &ca.key_pem()), LoadCaError::InvalidCertificate(_)));
        assert!(matches!(load_error(ca.certificate_pem(), ""), LoadCaError::InvalidKey(_)));
        let garbage = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(load_error(garbage, &ca.key_pem()), LoadCaError::InvalidCertificate(_)));
        let leaf = ca.sign_leaf(&["a.example".into()], SystemTime::now(), LEAF_LIFETIME).unwrap();
        assert_eq!(load_error(&leaf.certificate_pem, &leaf.key_pem), LoadCaError::NotACa);
    }
}
