//! Where the certificate comes from.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use super::files::{CertDir, FilesError};
use super::issue::{AUTHORITY_LIFE, Authority, IssueError};
use super::pair::Pair;

/// What is served first, and the files that later ones come from. Without files, whoever keeps an authority puts the next ones into
/// [`Served`](super::Served) by itself.
pub struct Source {
    /// The first pair.
    pub pair: Arc<Pair>,
    /// Where to look for others.
    pub files: Option<CertDir>,
}

impl Source {
    /// From a directory with `tls.crt` and `tls.key`.
    ///
    /// # Errors
    /// [`FilesError`] where it gives no pair.
    pub fn directory(path: impl Into<PathBuf>) -> Result<Self, FilesError> {
        let (files, pair) = CertDir::open(path)?;
        Ok(Self { pair: Arc::new(pair), files: Some(files) })
    }

    /// From somebody who goes on keeping it.
    pub fn kept(pair: Arc<Pair>) -> Self {
        Self { pair, files: None }
    }

    /// From an authority that nobody keeps; its certificate, which clients have to trust, comes along as PEM.
    ///
    /// # Errors
    /// [`IssueError`] without randomness, or with a host that is none.
    pub fn ephemeral(hosts: &[String], now: SystemTime) -> Result<(Self, String), IssueError> {
        let authority = Authority::create("dkron-ha ephemeral authority", now, AUTHORITY_LIFE)?;
        let pair = authority.issue(hosts, now, AUTHORITY_LIFE)?;
        Ok((Self::kept(Arc::new(pair)), authority.pem().to_owned()))
    }
}
