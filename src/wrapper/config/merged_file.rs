//! Writes a copy of the user's dkron configuration file that also sets `reconcileinterval`. A dkron server is started
//! with this copy instead of the original.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf, absolute};

use super::merge::{self, MergeOutcome};
use super::search::SYSTEM_CONFIG_DIR;
use super::user_file::{Content, UserFile};
use crate::common::atomic_file::{self, WriteMode};

/// The name, without its extension, of the wrapper's copy of dkron's configuration file.
const FILE_STEM: &str = "dkron";

/// dkron looks for plugins in a directory with this name next to its configuration file.
const PLUGINS_DIR: &str = "plugins";

/// Why the wrapper wrote no copy of dkron's configuration file. dkron then reads the user's original.
#[derive(Debug, thiserror::Error)]
pub enum MergedFileError {
    #[error("the file already sets reconcileinterval")]
    AlreadySet,
    /// The wrapper cannot parse or edit the file, for the given reason.
    #[error("{0}; set reconcileinterval to 1s yourself, so that restarted servers rejoin faster")]
    Unsupported(&'static str),
    #[error("failed to write a copy of the file: {0}")]
    Io(#[from] io::Error),
}

/// Writes a copy of the user's configuration file that also sets `reconcileinterval` to `run_dir`, replacing an earlier
/// copy, and returns its absolute path.
///
/// # Errors
/// See [`MergedFileError`]. dkron works without the copy, but with its default `reconcileinterval` a rejoining server
/// waits up to a minute to become a voter.
pub fn write_merged_file(run_dir: &Path, user_file: &UserFile) -> Result<PathBuf, MergedFileError> {
    let yaml = OsStr::new("yaml");
    let (extension, text) = match &user_file.content {
        Content::Unknown(reason) => return Err(MergedFileError::Unsupported(reason)),
        Content::Absent => (yaml, merge::minimal_config()),
        Content::Text(format, text) => match merge::add_reconcile_interval(*format, text) {
            MergeOutcome::Added(merged) => {
                (user_file.path.as_deref().and_then(Path::extension).unwrap_or(yaml), merged)
            }
            MergeOutcome::AlreadySet => return Err(MergedFileError::AlreadySet),
            MergeOutcome::Unsupported(reason) => return Err(MergedFileError::Unsupported(reason)),
        },
    };
    let path = absolute(run_dir)?.join(FILE_STEM).with_extension(extension);
    link_plugins(run_dir, user_file.path.as_deref())?;
    atomic_file::write(&path, text.as_bytes(), WriteMode::Private)?;
    Ok(path)
}

/// Creates a `plugins` symlink in `run_dir`, next to the copy of the configuration file, so that dkron finds the same
/// plugins as it would with the user's original.
///
/// The link points to `plugins` in the directory of the user's file, or in `/etc/dkron` if the user has no file. The
/// target need not exist yet.
fn link_plugins(run_dir: &Path, user_path: Option<&Path>) -> io::Result<()> {
    let directory = user_path.and_then(Path::parent).unwrap_or(Path::new(SYSTEM_CONFIG_DIR));
    // Use `.` if the user's path is a bare file name. The parent of such a path is empty, which `absolute` rejects.
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    let target = absolute(directory)?.join(PLUGINS_DIR);
    let link = run_dir.join(PLUGINS_DIR);
    if fs::read_link(&link).is_ok_and(|current_target| current_target == target) {
        return Ok(());
    }
    match fs::remove_file(&link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    symlink(target, link)
}

#[cfg(test)]
mod tests;
