//! An in-memory CA that issues the certificates for one test run.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

/// A CA whose private key is never written to disk.
pub struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its private key, both PEM.
pub struct CertAndKey {
    pub certificate: String,
    pub key: String,
}

/// The paths of a certificate and its private key.
pub struct CertFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl TestCa {
    pub fn new(name: &str) -> Result<Self> {
        let mut params = one_day_params(name, &[])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        Ok(Self { issuer })
    }

    /// The CA's certificate in PEM, for use as a `caBundle` or a `--client-ca-file`.
    pub fn certificate(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a server certificate for these DNS names and IP addresses.
    pub fn server(&self, name: &str, alt_names: &[&str]) -> Result<CertAndKey> {
        self.sign(one_day_params(name, alt_names)?, ExtendedKeyUsagePurpose::ServerAuth)
    }

    /// Issues a client certificate that authenticates to Kubernetes as this user, with these groups.
    pub fn client(&self, user: &str, groups: &[&str]) -> Result<CertAndKey> {
        let mut params = one_day_params(user, &[])?;
        for &group in groups {
            params.distinguished_name.push(DnType::OrganizationName, group);
        }
        self.sign(params, ExtendedKeyUsagePurpose::ClientAuth)
    }

    fn sign(&self, mut params: CertificateParams, purpose: ExtendedKeyUsagePurpose) -> Result<CertAndKey> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![purpose];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(CertAndKey { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

impl CertAndKey {
    /// Writes `<stem>.crt` and `<stem>.key`.
    pub fn write(&self, directory: &Path, stem: &str) -> Result<CertFiles> {
        let files = CertFiles {
            certificate: directory.join(format!("{stem}.crt")),
            key: directory.join(format!("{stem}.key")),
        };
        fs::write(&files.certificate, &self.certificate)
            .and_then(|()| fs::write(&files.key, &self.key))
            .with_context(|| format!("writing the certificate {stem}"))?;
        Ok(files)
    }
}

fn one_day_params(name: &str, alt_names: &[&str]) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(alt_names.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::now_utc();
    params.not_before = now - Duration::minutes(10);
    params.not_after = now + Duration::days(1);
    Ok(params)
}
