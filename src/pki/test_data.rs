//! CAs and certificates for tests.

use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair};

use super::issue::{LEAF_LIFETIME, LONG_CA_LIFETIME};
use super::{CertificateAuthority, ServingCert};

pub fn new_ca() -> CertificateAuthority {
    CertificateAuthority::create("test CA", SystemTime::now(), LONG_CA_LIFETIME).unwrap()
}

/// Creates a CA, and a certificate for `a.example` that expires with it at the latest.
pub fn issue(now: SystemTime, ca_lifetime: Duration) -> (CertificateAuthority, ServingCert) {
    let ca = CertificateAuthority::create("test CA", now, ca_lifetime).unwrap();
    let cert = ca.issue_serving_cert(&["a.example".into()], now, LEAF_LIFETIME).unwrap();
    (ca, cert)
}

/// Returns the PEM of a self-signed certificate for `a.example`, and that of its key.
pub fn self_signed(change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}
