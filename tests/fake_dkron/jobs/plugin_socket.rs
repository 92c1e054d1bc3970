//! The Unix sockets named `plugin<digits>` that dkron's plugin library opens in the temporary directory.
//!
//! Each plugin process listens on one for as long as it lives, and the node listens on one for each run in progress.
//! The fake sends nothing through them. They exist because the wrapper recognises runs by them.

use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::{env, fs};

pub fn random_path() -> PathBuf {
    env::temp_dir().join(format!("plugin{}", fastrand::u32(..)))
}

/// A listening socket. Dropping it removes its file, so a killed process leaves the file behind.
pub struct PluginSocket {
    path: PathBuf,
    _listener: UnixListener,
}

impl PluginSocket {
    /// Returns `None` if the socket cannot be created. The fake then continues without it, so that it also works in
    /// containers that have no writable temporary directory. Real dkron would fail the run without starting it.
    pub fn open(path: PathBuf) -> Option<Self> {
        UnixListener::bind(&path).ok().map(|listener| Self { path, _listener: listener })
    }
}

impl Drop for PluginSocket {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
