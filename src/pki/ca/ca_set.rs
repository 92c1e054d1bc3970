//! The format of the Secret `dkron-ha-ca`. Every release must be able to read it, so the keys must not change.
//!
//! | key | contents, as PEM |
//! | --- | --- |
//! | `ca.crt`, `ca.key` | the current CA, which signs the serving certificates |
//! | `next.crt`, `next.key` | during a rotation, the next CA, which is published but does not sign yet |
//! | `previous.crt` | the certificates of previous CAs, newest first, which are still trusted |
//!
//! Private keys are in PKCS #8. Any other keys of the Secret are preserved.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use crate::pki::Bundle;
use crate::pki::issue::CertificateAuthority;
use crate::pki::load::{CaInfo, LoadCaError};

pub const CURRENT_CERTIFICATE: &str = "ca.crt";
pub const CURRENT_KEY: &str = "ca.key";
pub const NEXT_CERTIFICATE: &str = "next.crt";
pub const NEXT_KEY: &str = "next.key";
pub const PREVIOUS_CERTIFICATES: &str = "previous.crt";

/// The maximum number of previous CAs that stay trusted after rotations. A webhook replica that cannot read the CA
/// Secret keeps using the last CA that it knows, so this is also the number of rotations that a replica can miss
/// without harm.
pub const MAX_PREVIOUS_CAS: usize = 8;

/// The decoded `data` of a Secret.
pub type SecretData = BTreeMap<String, Vec<u8>>;

/// The CAs that are stored in the CA Secret: the current one, which signs, the next one during a rotation, and the
/// previous ones, which are still trusted.
#[derive(Clone, Debug)]
pub struct CaSet {
    current: Arc<CertificateAuthority>,
    next: Option<Arc<CertificateAuthority>>,
    previous: Vec<CertificateDer<'static>>,
}

/// Why the CA Secret contains no CA that can be used for signing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaSetError {
    #[error("{0} is missing or empty")]
    Missing(&'static str),
    #[error(transparent)]
    Invalid(#[from] LoadCaError),
}

impl CaSet {
    /// Creates a set without a next CA. Drops duplicates and the current CA from `previous`, and keeps the first
    /// `MAX_PREVIOUS_CAS` of the rest.
    pub fn new(
        current: Arc<CertificateAuthority>,
        previous: impl IntoIterator<Item = CertificateDer<'static>>,
    ) -> Self {
        let distinct: Bundle = previous.into_iter().filter(|ca| ca != current.certificate()).collect();
        let previous = distinct.certificates().iter().take(MAX_PREVIOUS_CAS).cloned().collect();
        Self { current, next: None, previous }
    }

    #[must_use]
    pub fn with_next(self, next: Option<Arc<CertificateAuthority>>) -> Self {
        Self { next, ..self }
    }

    /// Returns the set as it is after a rotation: the next CA becomes the current CA, and the current CA becomes the
    /// newest previous CA. Returns `None` if there is no next CA.
    pub fn promoted(&self) -> Option<Self> {
        self.next.clone().map(|next| Self::new(next, self.current_and_previous().cloned()))
    }

    /// Loads the CAs from the Secret's data. Ignores an invalid next CA, and entries of `previous.crt` that are not CA
    /// certificates, because the current CA works without them.
    ///
    /// # Errors
    /// Fails if the current CA is missing or invalid.
    pub fn from_secret_data(data: &SecretData) -> Result<Self, CaSetError> {
        let required = |key| data.get(key).filter(|pem| !pem.is_empty()).ok_or(CaSetError::Missing(key));
        let current = CertificateAuthority::from_pem(required(CURRENT_CERTIFICATE)?, required(CURRENT_KEY)?)?;
        let previous = Bundle::from_pem(data.get(PREVIOUS_CERTIFICATES).map_or(&[], Vec::as_slice));
        let previous_cas = previous.certificates().iter().filter(|certificate| CaInfo::parse(certificate).is_ok());
        let next = match (data.get(NEXT_CERTIFICATE), data.get(NEXT_KEY)) {
            (Some(certificate), Some(key)) => CertificateAuthority::from_pem(certificate, key).ok(),
            _ => None,
        };
        Ok(Self::new(Arc::new(current), previous_cas.cloned()).with_next(next.map(Arc::new)))
    }

    /// Stores the CAs in the Secret's data, and leaves unrelated keys alone.
    pub fn write_to(&self, data: &mut SecretData) {
        data.insert(CURRENT_CERTIFICATE.into(), self.current.certificate_pem().into());
        data.insert(CURRENT_KEY.into(), self.current.key_pem().into());
        data.insert(PREVIOUS_CERTIFICATES.into(), self.previous.iter().cloned().collect::<Bundle>().to_pem().into());
        for key in [NEXT_CERTIFICATE, NEXT_KEY] {
            data.remove(key);
        }
        if let Some(next) = &self.next {
            data.insert(NEXT_CERTIFICATE.into(), next.certificate_pem().into());
            data.insert(NEXT_KEY.into(), next.key_pem().into());
        }
    }

    /// Returns the CA that signs the serving certificates.
    pub fn current(&self) -> &Arc<CertificateAuthority> {
        &self.current
    }

    /// Returns the CA that will replace the current one, if a rotation is in progress.
    pub fn next(&self) -> Option<&Arc<CertificateAuthority>> {
        self.next.as_ref()
    }

    /// Whether the current (signing) CA may be too new for some API servers to trust it. This is the case when the CA
    /// Secret stores the same CA as both the current and the next CA. A webhook replica writes the Secret that way when
    /// it has no valid CA to sign with, and must therefore start signing with a new one at once.
    pub fn is_current_propagating(&self) -> bool {
        self.next.as_ref().is_some_and(|next| next.certificate() == self.current.certificate())
    }

    /// Returns the certificates of the previous CAs, newest first.
    pub fn previous(&self) -> &[CertificateDer<'static>] {
        &self.previous
    }

    /// Returns the certificates of the current CA and the previous CAs, newest first.
    pub fn current_and_previous(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        iter::once(self.current.certificate()).chain(&self.previous)
    }

    /// Returns the desired `caBundle`: the current, next and previous CAs.
    ///
    /// The bundle depends only on the Secret, so replicas that have read the same Secret agree on it. It is sorted, so
    /// promoting the next CA does not reorder it.
    pub fn bundle(&self) -> Bundle {
        let next = self.next.as_ref().map(|next| next.certificate());
        let mut certificates: Vec<_> = self.current_and_previous().chain(next).cloned().collect();
        certificates.sort_by(|left, right| left.as_ref().cmp(right.as_ref()));
        certificates.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::pki::issue::LEAF_LIFETIME;
    use crate::pki::test_data;

    fn new_ca() -> Arc<CertificateAuthority> {
        Arc::new(test_data::new_ca())
    }

    fn to_data(cas: &CaSet) -> SecretData {
        let mut data = SecretData::new();
        cas.write_to(&mut data);
        data
    }

    #[test]
    fn round_trips_through_the_secret_data() {
        let all: Vec<_> = (0..3).map(|_| new_ca()).collect();
        let previous = all[1..].iter().map(|ca| ca.certificate().clone());
        let cas = CaSet::new(Arc::clone(&all[0]), previous);
        let loaded = CaSet::from_secret_data(&to_data(&cas)).unwrap();
        assert_eq!(loaded.bundle(), cas.bundle());
        assert_eq!(loaded.current().key_pem(), all[0].key_pem());
        assert_eq!(loaded.bundle().certificates().len(), 3);
    }

    #[test]
    fn promoting_the_next_ca_does_not_change_the_bundle() {
        let [current, next, previous] = [(); 3].map(|()| new_ca());
        let cas = CaSet::new(Arc::clone(&current), [previous.certificate().clone()]).with_next(Some(Arc::clone(&next)));
        let loaded = CaSet::from_secret_data(&to_data(&cas)).unwrap();
        assert_eq!(loaded.current().certificate(), current.certificate());
        assert_eq!(loaded.next().unwrap().key_pem(), next.key_pem());
        let promoted = loaded.promoted().unwrap();
        assert_eq!(promoted.bundle().to_pem(), loaded.bundle().to_pem());
        assert_eq!(promoted.current().certificate(), next.certificate());
        assert_eq!(promoted.previous(), [current.certificate().clone(), previous.certificate().clone()]);
        let mut data = to_data(&cas);
        promoted.write_to(&mut data);
        assert!(!data.contains_key(NEXT_CERTIFICATE) && !data.contains_key(NEXT_KEY));
        assert!(CaSet::from_secret_data(&data).unwrap().promoted().is_none());
        let propagating = CaSet::new(Arc::clone(&current), []).with_next(Some(current));
        assert!(propagating.is_current_propagating() && !cas.is_current_propagating());
        assert_eq!(propagating.bundle().certificates().len(), 1);
        assert!(!propagating.promoted().unwrap().is_current_propagating());
    }

    #[test]
    fn limits_the_previous_cas_and_excludes_the_current_one() {
        let all: Vec<_> = (0..MAX_PREVIOUS_CAS + 3).map(|_| new_ca()).collect();
        let certificates = || all.iter().map(|ca| ca.certificate().clone());
        let cas = CaSet::new(Arc::clone(&all[0]), certificates().chain(certificates()));
        assert_eq!(cas.previous(), certificates().skip(1).take(MAX_PREVIOUS_CAS).collect::<Vec<_>>());
        assert_eq!(cas.bundle().certificates().len(), 1 + MAX_PREVIOUS_CAS);
    }

    #[test]
    fn ignores_invalid_previous_and_next_cas() {
        let current = new_ca();
        let previous = new_ca();
        let leaf = previous.sign_leaf(&["a.example".into()], SystemTime::now(), LEAF_LIFETIME).unwrap();
        let mut data = to_data(&CaSet::new(current, []));
        data.insert(
            PREVIOUS_CERTIFICATES.into(),
            format!("garbage\n{}{}", leaf.certificate_pem, previous.certificate_pem()).into(),
        );
        data.insert(NEXT_CERTIFICATE.into(), previous.certificate_pem().into());
        data.insert(NEXT_KEY.into(), b"garbage".to_vec());
        let loaded = CaSet::from_secret_data(&data).unwrap();
        assert_eq!(loaded.previous(), [previous.certificate().clone()]);
        assert!(loaded.next().is_none());
    }

    #[test]
    fn names_a_missing_key_and_preserves_unrelated_keys() {
        let mut data = SecretData::from([("note".to_owned(), b"x".to_vec())]);
        assert_eq!(CaSet::from_secret_data(&data).unwrap_err(), CaSetError::Missing(CURRENT_CERTIFICATE));
        CaSet::new(new_ca(), []).write_to(&mut data);
        assert_eq!(data["note"], b"x");
        data.insert(CURRENT_KEY.into(), Vec::new());
        assert_eq!(CaSet::from_secret_data(&data).unwrap_err(), CaSetError::Missing(CURRENT_KEY));
    }
}
