//! Writes a CA certificate and one server certificate into a directory, for local development.
//!
//! The CA's private key is discarded, so nothing else can ever be signed with it.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use super::files::{CA_FILE, CHAIN_FILE, KEY_FILE};
use super::issue::{CertificateAuthority, IssueError};
use crate::common::atomic_file::{self, WriteMode};

pub const DEFAULT_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The lifetime of the development certificates: long enough for a development task, and too short for them to be
/// mistaken for production ones.
pub const LIFETIME: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// Why the certificate files could not be written.
#[derive(Debug, thiserror::Error)]
pub enum DevelopmentError {
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// Creating the directory or writing a file in it failed. `path` is that directory or file.
    #[error("cannot write {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
}

#[derive(Debug)]
pub struct WrittenFiles {
    /// The CA certificate, which clients must trust.
    pub ca: PathBuf,
    /// The server's certificate.
    pub chain: PathBuf,
    /// The server's private key, with mode 0600.
    pub key: PathBuf,
}

/// Writes `ca.crt`, `tls.crt` and `tls.key` into `dir`, for `hosts` or else [`DEFAULT_HOSTS`]. Creates the directory if
/// needed, and replaces existing files.
///
/// # Errors
/// Fails if a host is invalid or a file cannot be written. The error names the host or the file.
pub fn write(dir: &Path, hosts: &[String], now: SystemTime) -> Result<WrittenFiles, DevelopmentError> {
    let default_hosts = DEFAULT_HOSTS.map(str::to_owned);
    let hosts = if hosts.is_empty() { &default_hosts } else { hosts };
    let ca = CertificateAuthority::create("dkron-ha development authority", now, LIFETIME)?;
    let leaf = ca.sign_leaf(hosts, now, LIFETIME)?;

    fs::create_dir_all(dir).map_err(|error| DevelopmentError::Write { path: dir.to_owned(), error })?;
    let write_file = |name: &str, content: &str, mode| {
        let path = dir.join(name);
        match atomic_file::write(&path, content.as_bytes(), mode) {
            Ok(()) => Ok(path),
            Err(error) => Err(DevelopmentError::Write { path, error }),
        }
    };
    Ok(WrittenFiles {
        ca: write_file(CA_FILE, ca.certificate_pem(), WriteMode::Durable)?,
        chain: write_file(CHAIN_FILE, &leaf.certificate_pem, WriteMode::Durable)?,
        key: write_file(KEY_FILE, &leaf.key_pem, WriteMode::Private)?,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::pki::{Bundle, CertDir};

    #[test]
    fn writes_a_cert_dir_whose_ca_verifies_the_certificate() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("new/directory");
        let now = SystemTime::now();
        let written = write(&dir, &["web.example".into(), "192.0.2.7".into()], now).unwrap();
        let (files, cert) = CertDir::open(&dir).unwrap();
        assert_eq!(files.ca_mismatch_warning(&cert, now), None);
        assert_eq!(cert.names(), ["web.example", "192.0.2.7"]);
        let bundle = fs::read(&written.ca).unwrap();
        Bundle::from_pem(&bundle).verify(&cert, "192.0.2.7", now + LIFETIME / 2).unwrap();
        assert_eq!(fs::metadata(&written.key).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn writing_again_replaces_the_files_and_leaves_no_temporary_ones() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let key = write(dir.path(), &[], now).unwrap().key;
        fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
        let before = fs::read(&key).unwrap();
        write(dir.path(), &[], now).unwrap();
        assert_ne!(fs::read(&key).unwrap(), before);
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        let mut names: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, [CA_FILE, CHAIN_FILE, KEY_FILE]);
    }

    #[test]
    fn does_not_write_the_ca_key() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &[], SystemTime::now()).unwrap();
        for file in [CA_FILE, CHAIN_FILE] {
            assert!(!fs::read_to_string(dir.path().join(file)).unwrap().contains("PRIVATE KEY"), "{file}");
        }
        let key = fs::read_to_string(dir.path().join(KEY_FILE)).unwrap();
        assert_eq!(key.matches("BEGIN PRIVATE KEY").count(), 1);
    }

    #[test]
    fn the_error_names_an_unwritable_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let error = write(&file.join("below"), &[], SystemTime::now()).unwrap_err().to_string();
        assert!(error.contains("below"), "{error}");
    }
}
