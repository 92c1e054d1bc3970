//! Loads and reloads the certificate in `--cert-dir`, which has the files of a `kubernetes.io/tls` Secret, whether from
//! cert-manager or from the user.
//!
//! The kubelet updates a mounted Secret by swapping one symbolic link, and file notifications on the files themselves
//! do not report that. Changes are therefore detected by reading the files again and comparing their contents.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::bundle::Bundle;
use super::serving_cert::{ServingCert, ServingCertError};
use super::validity::ValidityStatus;

/// The certificate chain, with the server's certificate first.
pub const CHAIN_FILE: &str = "tls.crt";
/// The private key of the server's certificate.
pub const KEY_FILE: &str = "tls.key";
/// The file with the CA certificate. It is optional: the webhook only uses it to log a warning if this CA does not
/// verify the certificate chain in `tls.crt`.
pub const CA_FILE: &str = "ca.crt";

/// The size limit for each certificate or key file. Kubernetes limits a Secret to 1 MiB, so a larger file is a mistake.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// The certificate files are read until two consecutive reads return the same contents. This is the maximum number of
/// reads before loading fails.
const MAX_READS: usize = 4;

/// Why a certificate could not be loaded from a directory.
#[derive(Debug, thiserror::Error)]
pub enum CertDirError {
    #[error("cannot read {}: {error}; {}", path.display(), hint(error))]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{} is larger than 1 MiB; it should only contain PEM text", path.display())]
    TooLarge { path: PathBuf },
    #[error(
        "the files in {} keep changing while they are read; replace them atomically, as for a mounted Secret",
        path.display()
    )]
    KeepsChanging { path: PathBuf },
    /// The chain or the key is invalid. `path` is the file at fault.
    #[error("{}: {error}", path.display())]
    Invalid { path: PathBuf, error: ServingCertError },
    /// A reload was refused, because the new certificate is outside its validity period while the certificate being
    /// served is still valid.
    #[error("the new certificate in {} {status}, while the current one is still valid", path.display())]
    NotValidNow {
        path: PathBuf,
        /// Either `has expired` or `is not valid yet`.
        status: &'static str,
    },
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "the directory must contain tls.crt and tls.key, like a Secret of type kubernetes.io/tls"
        }
        io::ErrorKind::PermissionDenied => "make the file readable for the user that dkron-ha runs as",
        _ => "check the volume",
    }
}

/// A directory with certificate files.
pub struct CertDir {
    path: PathBuf,
    /// The file contents from which the current certificate was loaded.
    loaded: Contents,
    /// The error of the previous reload, remembered so that it is reported only once.
    last_error: Option<String>,
}

/// The contents of `tls.crt`, `tls.key` and `ca.crt` at one point in time.
#[derive(PartialEq, Eq)]
struct Contents {
    chain: Vec<u8>,
    key: Vec<u8>,
    /// The contents of `ca.crt`, or empty if there is no such file.
    ca: Vec<u8>,
}

impl CertDir {
    /// Loads the initial certificate, even if it has expired. The readiness check reports an expired certificate, so
    /// the process does not have to fail at startup.
    ///
    /// # Errors
    /// Fails if a file is missing or invalid, or if the files keep changing.
    pub fn open(path: impl Into<PathBuf>) -> Result<(Self, ServingCert), CertDirError> {
        let path = path.into();
        let loaded = Contents::read(&path)?;
        let cert = loaded.parse(&path)?;
        Ok((Self { path, loaded, last_error: None }, cert))
    }

    /// Reads the certificate files again, and returns the certificate that should replace `current`, or `None` if the
    /// files have not changed.
    ///
    /// # Errors
    /// Fails if the files cannot be used. While the same error repeats, only the first call returns it.
    pub fn reload(&mut self, current: &ServingCert, now: SystemTime) -> Result<Option<ServingCert>, CertDirError> {
        let result = self.load_if_changed(current, now);
        let error = result.as_ref().err().map(ToString::to_string);
        let is_repeated_error = error.is_some() && error == self.last_error;
        self.last_error = error;
        if is_repeated_error { Ok(None) } else { result }
    }

    fn load_if_changed(&mut self, current: &ServingCert, now: SystemTime) -> Result<Option<ServingCert>, CertDirError> {
        let contents = Contents::read(&self.path)?;
        if contents == self.loaded {
            return Ok(None);
        }
        let cert = contents.parse(&self.path)?;
        let invalid_status = match cert.validity().status_at(now) {
            ValidityStatus::Expired(_) => Some("has expired"),
            ValidityStatus::NotYetValid(_) => Some("is not valid yet"),
            ValidityStatus::Valid => None,
        };
        if let Some(status) = invalid_status
            && current.validity().is_valid_at(now)
        {
            return Err(CertDirError::NotValidNow { path: self.path.clone(), status });
        }
        self.loaded = contents;
        Ok(Some(cert))
    }

    /// Returns a warning if the directory's `ca.crt` does not verify `cert`, the certificate that was loaded last.
    pub fn ca_mismatch_warning(&self, cert: &ServingCert, now: SystemTime) -> Option<String> {
        // Do not warn if `ca.crt` is empty, because cert-manager writes an empty file when the issuer has no CA
        // certificate to provide. Do not warn about a certificate outside its validity period either, because the
        // readiness check reports that.
        if self.loaded.ca.trim_ascii().is_empty() || !cert.validity().is_valid_at(now) {
            return None;
        }
        // Verification needs a concrete host name, so replace a wildcard with an arbitrary label.
        let host = cert.names().first()?.replacen('*', "host", 1);
        let error = Bundle::from_pem(&self.loaded.ca).verify(cert, &host, now).err()?;
        let file = self.path.join(CA_FILE);
        Some(format!("{}: {error}; clients that trust this file will reject the webhook", file.display()))
    }
}

impl Contents {
    /// Reads the files until two reads in a row agree, so that an update cannot mix old and new files.
    fn read(directory: &Path) -> Result<Self, CertDirError> {
        let mut previous = Self::read_once(directory)?;
        for _ in 1..MAX_READS {
            let latest = Self::read_once(directory)?;
            if latest == previous {
                return Ok(latest);
            }
            previous = latest;
        }
        Err(CertDirError::KeepsChanging { path: directory.to_owned() })
    }

    fn read_once(directory: &Path) -> Result<Self, CertDirError> {
        let ca = match read_file(directory.join(CA_FILE)) {
            Err(CertDirError::Unreadable { error, .. }) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result?,
        };
        let chain = read_file(directory.join(CHAIN_FILE))?;
        let key = read_file(directory.join(KEY_FILE))?;
        Ok(Self { chain, key, ca })
    }

    fn parse(&self, directory: &Path) -> Result<ServingCert, CertDirError> {
        ServingCert::from_pem(&self.chain, &self.key).map_err(|error| {
            let file = if error.is_key_error() { KEY_FILE } else { CHAIN_FILE };
            CertDirError::Invalid { path: directory.join(file), error }
        })
    }
}

fn read_file(path: PathBuf) -> Result<Vec<u8>, CertDirError> {
    let mut bytes = Vec::new();
    match File::open(&path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > MAX_FILE_BYTES => Err(CertDirError::TooLarge { path }),
        Ok(_) => Ok(bytes),
        Err(error) => Err(CertDirError::Unreadable { path, error }),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::pki::issue::{BACKDATE, LEAF_LIFETIME, LONG_CA_LIFETIME};
    use crate::pki::{CertificateAuthority, Leaf};

    fn issue(host: &str, now: SystemTime) -> (CertificateAuthority, Leaf) {
        let ca = CertificateAuthority::create("test CA", now, LONG_CA_LIFETIME).unwrap();
        let leaf = ca.sign_leaf(&[host.to_owned()], now, LEAF_LIFETIME).unwrap();
        (ca, leaf)
    }

    fn write_leaf(dir: &Path, leaf: &Leaf) {
        fs::write(dir.join(CHAIN_FILE), &leaf.certificate_pem).unwrap();
        fs::write(dir.join(KEY_FILE), &leaf.key_pem).unwrap();
    }

    /// Creates a directory with a certificate for `one.example`, and returns it with the CA.
    fn cert_dir(issued_at: SystemTime) -> (tempfile::TempDir, CertificateAuthority) {
        let dir = tempfile::tempdir().unwrap();
        let (ca, leaf) = issue("one.example", issued_at);
        write_leaf(dir.path(), &leaf);
        (dir, ca)
    }

    fn open_error(dir: &tempfile::TempDir) -> String {
        CertDir::open(dir.path()).err().unwrap().to_string()
    }

    #[test]
    fn requires_the_chain_and_the_key() {
        let (dir, _) = cert_dir(SystemTime::now());
        assert_eq!(CertDir::open(dir.path()).unwrap().1.names(), ["one.example"]);
        fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
        let error = open_error(&dir);
        assert!(error.contains("tls.key") && error.contains("kubernetes.io/tls"), "{error}");
    }

    #[test]
    fn errors_name_the_file_at_fault() {
        let (dir, _) = cert_dir(SystemTime::now());
        fs::write(dir.path().join(KEY_FILE), "no key").unwrap();
        assert!(open_error(&dir).contains("tls.key: found no unencrypted"), "{}", open_error(&dir));
        fs::write(dir.path().join(CHAIN_FILE), "no chain").unwrap();
        assert!(open_error(&dir).contains("tls.crt: found no CERTIFICATE"), "{}", open_error(&dir));
        fs::write(dir.path().join(CHAIN_FILE), vec![b'x'; 2 * 1024 * 1024]).unwrap();
        assert!(open_error(&dir).contains("larger than 1 MiB"), "{}", open_error(&dir));
    }

    #[test]
    fn a_mismatched_ca_only_causes_a_warning() {
        let now = SystemTime::now();
        let (dir, ca) = cert_dir(now);
        let warning = |ca_pem: &str, time| {
            fs::write(dir.path().join(CA_FILE), ca_pem).unwrap();
            let (files, cert) = CertDir::open(dir.path()).unwrap();
            files.ca_mismatch_warning(&cert, time)
        };
        assert_eq!(warning(ca.certificate_pem(), now), None);
        assert_eq!(warning("\n", now), None);
        let other_ca = issue("one.example", now).0;
        assert!(warning(other_ca.certificate_pem(), now).unwrap().contains("ca.crt"));
        assert_eq!(
            warning(other_ca.certificate_pem(), now + 2 * LEAF_LIFETIME),
            None,
            "expiry is reported by the readiness check"
        );
    }

    #[test]
    fn reloads_once_per_change() {
        let now = SystemTime::now();
        let (dir, _) = cert_dir(now);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        assert!(files.reload(&first, now).unwrap().is_none());
        write_leaf(dir.path(), &issue("two.example", now).1);
        let second = files.reload(&first, now).unwrap().unwrap();
        assert_eq!(second.names(), ["two.example"]);
        assert!(files.reload(&second, now).unwrap().is_none());
    }

    #[test]
    fn reports_a_partial_update_once_and_loads_the_complete_one() {
        let now = SystemTime::now();
        let (dir, _) = cert_dir(now);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        let second = issue("two.example", now).1;
        fs::write(dir.path().join(CHAIN_FILE), &second.certificate_pem).unwrap();
        let error = files.reload(&first, now).unwrap_err();
        assert!(error.to_string().contains("does not match"), "{error}");
        assert!(files.reload(&first, now).unwrap().is_none(), "the error is reported only once");
        fs::write(dir.path().join(KEY_FILE), &second.key_pem).unwrap();
        assert_eq!(files.reload(&first, now).unwrap().unwrap().names(), ["two.example"]);
    }

    #[test]
    fn keeps_a_valid_certificate_until_the_new_one_is_valid() {
        let now = SystemTime::now();
        let (dir, _) = cert_dir(now);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        let later = now + 2 * BACKDATE;
        write_leaf(dir.path(), &issue("two.example", later).1);
        assert!(files.reload(&first, now).unwrap_err().to_string().contains("not valid yet"));
        assert!(files.reload(&first, now).unwrap().is_none());
        assert_eq!(files.reload(&first, later).unwrap().unwrap().names(), ["two.example"], "loaded once it is valid");
    }

    #[test]
    fn loads_an_expired_certificate_and_replaces_it_with_any_new_one() {
        let now = SystemTime::now();
        let (dir, _) = cert_dir(now - 3 * LEAF_LIFETIME);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        assert!(matches!(first.validity().status_at(now), ValidityStatus::Expired(_)));
        write_leaf(dir.path(), &issue("two.example", now - 2 * LEAF_LIFETIME).1);
        assert!(files.reload(&first, now).unwrap().is_some());
    }
}
