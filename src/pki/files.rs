//! `--cert-dir`: the files of a `kubernetes.io/tls` Secret, as cert-manager or a person makes one.
//!
//! A mounted Secret changes by an exchange of one symbolic link, which file notifications on the files do not report;
//! so the content is read again and compared.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::bundle::Bundle;
use super::pair::{Pair, PairError};
use super::validity::Standing;

/// Chain of the server, its own certificate first.
pub const CHAIN_FILE: &str = "tls.crt";
/// Private key of the first certificate.
pub const KEY_FILE: &str = "tls.key";
/// Certificate of the authority; optional, and only compared.
pub const AUTHORITY_FILE: &str = "ca.crt";

/// No Secret is larger (a limit of Kubernetes), so nothing larger is meant.
const LARGEST: u64 = 1024 * 1024;
/// How often files that keep changing while they are read are read again.
const ATTEMPTS: usize = 4;

/// Why a directory gives no pair.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// A file could not be read.
    #[error("cannot read {}: {error}; {}", path.display(), hint(error))]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// A file is larger than any Secret.
    #[error("{} is larger than 1 MiB; it should hold PEM text only", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
    },
    /// The files changed each time they were read.
    #[error("the files in {} keep changing while they are read; replace them at one stroke, as a mounted Secret does", path.display())]
    Unsettled {
        /// The directory.
        path: PathBuf,
    },
    /// The files make no pair.
    #[error("{}: {error}", path.display())]
    Pair {
        /// The file at fault.
        path: PathBuf,
        /// What is wrong with it.
        error: PairError,
    },
    /// A new pair that does not hold now would take the place of one that does.
    #[error("the new certificate in {} {why}, and the present one is valid", path.display())]
    NotValidNow {
        /// The directory.
        path: PathBuf,
        /// `has expired` or `is not valid yet`.
        why: &'static str,
    },
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "the directory must hold tls.crt and tls.key, as a Secret of type kubernetes.io/tls does"
        }
        io::ErrorKind::PermissionDenied => "the user that dkron-ha runs as must be able to read it",
        _ => "check the volume",
    }
}

/// A directory with certificate files.
pub struct CertDir {
    path: PathBuf,
    /// What was last taken from it.
    taken: Contents,
    complaint: Option<String>,
}

/// What the files held at one moment; equal when nothing changed.
#[derive(PartialEq, Eq)]
struct Contents {
    chain: Vec<u8>,
    key: Vec<u8>,
    authority: Vec<u8>,
}

impl CertDir {
    /// Reads the first pair, valid or not: an expired certificate is shown by readiness, not by a program that does not start.
    ///
    /// # Errors
    /// [`FilesError`] where a file is missing, cannot be used, or keeps changing.
    pub fn open(path: impl Into<PathBuf>) -> Result<(Self, Pair), FilesError> {
        let path = path.into();
        let taken = Contents::read(&path)?;
        let pair = taken.pair(&path)?;
        Ok((Self { path, taken, complaint: None }, pair))
    }

    /// A pair that is to take the place of `present`, if the files have changed.
    ///
    /// # Errors
    /// [`FilesError`] why a new pair was not taken; said once for each reason, not at every call.
    pub fn next(&mut self, present: &Pair, now: SystemTime) -> Result<Option<Pair>, FilesError> {
        let next = self.changed(present, now);
        let complaint = next.as_ref().err().map(ToString::to_string);
        let is_known = complaint.is_some() && complaint == self.complaint;
        self.complaint = complaint;
        if is_known { Ok(None) } else { next }
    }

    fn changed(&mut self, present: &Pair, now: SystemTime) -> Result<Option<Pair>, FilesError> {
        let contents = Contents::read(&self.path)?;
        if contents == self.taken {
            return Ok(None);
        }
        let pair = contents.pair(&self.path)?;
        let why = match pair.validity().at(now) {
            Standing::Expired(_) => "has expired",
            Standing::NotYet(_) => "is not valid yet",
            Standing::Valid => "",
        };
        if !why.is_empty() && present.validity().at(now) == Standing::Valid {
            return Err(FilesError::NotValidNow { path: self.path.clone(), why });
        }
        self.taken = contents;
        Ok(Some(pair))
    }

    /// Why clients that were given `ca.crt` may turn the pair away that was taken last, where that can be known.
    pub fn doubt(&self, pair: &Pair, now: SystemTime) -> Option<String> {
        // cert-manager writes an empty file where the issuer has no authority to show. A wildcard cannot be asked for; any host can.
        if self.taken.authority.trim_ascii().is_empty() || pair.validity().at(now) != Standing::Valid {
            return None;
        }
        let host = pair.names().first()?.replacen('*', "host", 1);
        let distrust = Bundle::read(&self.taken.authority).vouch(pair, &host, now).err()?;
        let file = self.path.join(AUTHORITY_FILE);
        Some(format!("{}: {distrust}; clients that were given this file will refuse us", file.display()))
    }
}

impl Contents {
    /// All files as of one moment: until two readings in a row agree.
    fn read(directory: &Path) -> Result<Self, FilesError> {
        let mut before = Self::read_once(directory)?;
        for _ in 1..ATTEMPTS {
            let now = Self::read_once(directory)?;
            if now == before {
                return Ok(now);
            }
            before = now;
        }
        Err(FilesError::Unsettled { path: directory.to_owned() })
    }

    fn read_once(directory: &Path) -> Result<Self, FilesError> {
        let authority = match read(directory.join(AUTHORITY_FILE)) {
            Err(FilesError::Unreadable { error, .. }) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            authority => authority?,
        };
        Ok(Self { chain: read(directory.join(CHAIN_FILE))?, key: read(directory.join(KEY_FILE))?, authority })
    }

    fn pair(&self, directory: &Path) -> Result<Pair, FilesError> {
        Pair::from_pem(&self.chain, &self.key).map_err(|error| {
            let file = if error.is_about_the_key() { KEY_FILE } else { CHAIN_FILE };
            FilesError::Pair { path: directory.join(file), error }
        })
    }
}

fn read(path: PathBuf) -> Result<Vec<u8>, FilesError> {
    let mut bytes = Vec::new();
    match File::open(&path).and_then(|file| file.take(LARGEST + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > LARGEST => Err(FilesError::TooLarge { path }),
        Ok(_) => Ok(bytes),
        Err(error) => Err(FilesError::Unreadable { path, error }),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::pki::issue::{AUTHORITY_LIFE, BACKDATE, LEAF_LIFE};
    use crate::pki::{Authority, Leaf};

    fn issue(host: &str, now: SystemTime) -> (Authority, Leaf) {
        let authority = Authority::create("an authority", now, AUTHORITY_LIFE).unwrap();
        let leaf = authority.sign(&[host.to_owned()], now, LEAF_LIFE).unwrap();
        (authority, leaf)
    }

    fn fill(dir: &Path, leaf: &Leaf) {
        fs::write(dir.join(CHAIN_FILE), &leaf.certificate_pem).unwrap();
        fs::write(dir.join(KEY_FILE), &leaf.key_pem).unwrap();
    }

    /// A directory with a certificate for `one.example` that was issued then.
    fn filled(then: SystemTime) -> (tempfile::TempDir, Authority) {
        let (dir, (authority, leaf)) = (tempfile::tempdir().unwrap(), issue("one.example", then));
        fill(dir.path(), &leaf);
        (dir, authority)
    }

    fn fault(dir: &tempfile::TempDir) -> String {
        CertDir::open(dir.path()).err().unwrap().to_string()
    }

    #[test]
    fn a_directory_needs_two_files_and_says_so() {
        let (dir, _) = filled(SystemTime::now());
        assert_eq!(CertDir::open(dir.path()).unwrap().1.names(), ["one.example"]);
        fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
        let error = fault(&dir);
        assert!(error.contains("tls.key") && error.contains("kubernetes.io/tls"), "{error}");
    }

    #[test]
    fn errors_name_the_file_at_fault() {
        let (dir, _) = filled(SystemTime::now());
        fs::write(dir.path().join(KEY_FILE), "no key").unwrap();
        assert!(fault(&dir).contains("tls.key: there is no unencrypted"), "{}", fault(&dir));
        fs::write(dir.path().join(CHAIN_FILE), "no chain").unwrap();
        assert!(fault(&dir).contains("tls.crt: there is no CERTIFICATE"), "{}", fault(&dir));
        fs::write(dir.path().join(CHAIN_FILE), vec![b'x'; 2 * 1024 * 1024]).unwrap();
        assert!(fault(&dir).contains("larger than 1 MiB"), "{}", fault(&dir));
    }

    #[test]
    fn an_authority_that_does_not_fit_is_doubted_and_served_all_the_same() {
        let now = SystemTime::now();
        let (dir, authority) = filled(now);
        let doubt = |text: &str, then| {
            fs::write(dir.path().join(AUTHORITY_FILE), text).unwrap();
            let (files, pair) = CertDir::open(dir.path()).unwrap();
            files.doubt(&pair, then)
        };
        assert_eq!(doubt(authority.pem(), now), None);
        assert_eq!(doubt("\n", now), None);
        let stranger = issue("one.example", now).0;
        assert!(doubt(stranger.pem(), now).unwrap().contains("ca.crt"));
        assert_eq!(doubt(stranger.pem(), now + 2 * LEAF_LIFE), None, "its dates are readiness' business");
    }

    #[test]
    fn a_directory_gives_a_pair_once_for_each_content() {
        let now = SystemTime::now();
        let (dir, _) = filled(now);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        assert!(files.next(&first, now).unwrap().is_none());
        fill(dir.path(), &issue("two.example", now).1);
        let second = files.next(&first, now).unwrap().unwrap();
        assert_eq!(second.names(), ["two.example"]);
        assert!(files.next(&second, now).unwrap().is_none());
    }

    #[test]
    fn half_of_a_pair_is_refused_once_and_the_whole_is_taken() {
        let now = SystemTime::now();
        let (dir, _) = filled(now);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        let second = issue("two.example", now).1;
        fs::write(dir.path().join(CHAIN_FILE), &second.certificate_pem).unwrap();
        let error = files.next(&first, now).unwrap_err();
        assert!(error.to_string().contains("does not belong"), "{error}");
        assert!(files.next(&first, now).unwrap().is_none(), "said once");
        fs::write(dir.path().join(KEY_FILE), &second.key_pem).unwrap();
        assert_eq!(files.next(&first, now).unwrap().unwrap().names(), ["two.example"]);
    }

    #[test]
    fn a_valid_certificate_does_not_give_way_to_one_that_is_not() {
        let now = SystemTime::now();
        let (dir, _) = filled(now);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        let later = now + 2 * BACKDATE;
        fill(dir.path(), &issue("two.example", later).1);
        assert!(files.next(&first, now).unwrap_err().to_string().contains("not valid yet"));
        assert!(files.next(&first, now).unwrap().is_none());
        assert_eq!(files.next(&first, later).unwrap().unwrap().names(), ["two.example"], "taken in its time");
    }

    #[test]
    fn a_directory_that_starts_expired_is_served_and_mended_by_anything_new() {
        let now = SystemTime::now();
        let (dir, _) = filled(now - 3 * LEAF_LIFE);
        let (mut files, first) = CertDir::open(dir.path()).unwrap();
        assert!(matches!(first.validity().at(now), Standing::Expired(_)));
        fill(dir.path(), &issue("two.example", now - 2 * LEAF_LIFE).1);
        assert!(files.next(&first, now).unwrap().is_some());
    }
}
