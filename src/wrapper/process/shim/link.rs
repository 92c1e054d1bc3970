//! Puts the shim on the start script's `PATH`, and takes it off dkron's, so that jobs find the real dkron.

use std::env::{current_exe, join_paths, split_paths};
use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io;
use std::iter::once;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use crate::common::dkron_args::DKRON_BINARY;

/// The subdirectory of the run directory that holds the symlink.
const DIRECTORY: &str = "bin";

/// In a directory with this permission bit, only the owner of an entry can rename or delete it.
const STICKY: u32 = 0o1000;

/// Creates the symlink in `run_dir`, and returns `search_path` with its directory in front.
pub fn search_path_with_shim(run_dir: &Path, search_path: &OsStr) -> io::Result<OsString> {
    // A script may run as root and its jobs as another user, who must not be able to add programs to the script's
    // `PATH`. This only succeeds for the volume's owner, which is root.
    let mode = fs::metadata(run_dir)?.permissions().mode();
    _ = fs::set_permissions(run_dir, Permissions::from_mode(mode | STICKY));

    let directory = run_dir.join(DIRECTORY);
    _ = fs::remove_dir_all(&directory);
    fs::create_dir(&directory)?;
    fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
    symlink(current_exe()?, directory.join(DKRON_BINARY))?;
    join_paths(once(directory).chain(split_paths(search_path))).map_err(io::Error::other)
}

/// Returns `search_path` without the directories in which `dkron` is this program.
pub fn search_path_without_shim(search_path: &OsStr) -> Option<OsString> {
    let this_program = current_exe().ok()?;
    let has_shim = |directory: &Path| fs::canonicalize(directory.join(DKRON_BINARY)).is_ok_and(|to| to == this_program);
    join_paths(split_paths(search_path).filter(|directory| !has_shim(directory))).ok()
}
