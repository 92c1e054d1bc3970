//! Writes a copy of the user's dkron configuration file that also has the wrapper's settings. dkron is started with this
//! copy instead of the original.
//!
//! dkron reads the same path again on SIGHUP, and the wrapper's settings only matter at its start. So the copy is then
//! replaced with a link to the original.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf, absolute};

use super::format::Format;
use super::merge::{self, MergeOutcome, Setting};
use super::search::SYSTEM_CONFIG_DIR;
use super::user_file::{Content, UserFile};
use crate::common::atomic_file::{self, WriteMode};

/// The name, without its extension, of the wrapper's copy of dkron's configuration file.
const FILE_STEM: &str = "dkron";

/// The extension that is appended to the copy's name for the link that will replace it.
const LINK_EXTENSION: &str = "original";

/// The name under which dkron's documentation has users create the file.
const USUAL_FILE_NAME: &str = "dkron.yml";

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

/// Writes a copy of the user's configuration file to `run_dir`, replacing an earlier copy, and returns its absolute path.
/// The copy also has those of `settings` that the file lacks. A tag is added to the file's own tags.
///
/// # Errors
/// See [`MergedFileError`]. dkron works without the copy.
pub fn write_merged_file(
    run_dir: &Path,
    user_file: &UserFile,
    settings: &[Setting<'_>],
) -> Result<PathBuf, MergedFileError> {
    let yaml = OsStr::new("yaml");
    let (format, extension, original) = match &user_file.content {
        Content::Unknown(reason) => return Err(MergedFileError::Unsupported(reason)),
        Content::Absent => (Format::Yaml, yaml, ""),
        Content::Text(format, text) => {
            (*format, user_file.path.as_deref().and_then(Path::extension).unwrap_or(yaml), &**text)
        }
    };
    let mut text = original.to_owned();
    for setting in settings {
        match merge::add_setting(format, &text, *setting) {
            MergeOutcome::Added(merged) => text = merged,
            MergeOutcome::AlreadySet => text = merge::add_tag(format, &text, *setting).unwrap_or(text),
            MergeOutcome::Unsupported(reason) => return Err(MergedFileError::Unsupported(reason)),
        }
    }
    if text == original {
        return Err(MergedFileError::AlreadySet);
    }
    let path = absolute(run_dir)?.join(FILE_STEM).with_extension(extension);
    link_plugins(run_dir, user_file.path.as_deref())?;
    atomic_file::write(&path, text.as_bytes(), WriteMode::Private)?;
    // A file that does not exist yet may be created before a reload.
    let user_path = user_file.path.clone().unwrap_or_else(|| Path::new(SYSTEM_CONFIG_DIR).join(USUAL_FILE_NAME));
    if Format::from_path(&user_path) == format {
        let link = path.with_extension([extension, OsStr::new(LINK_EXTENSION)].join(OsStr::new(".")));
        replace_link(&link, &absolute(user_path)?)?;
    }
    Ok(path)
}

/// Replaces the copy in `run_dir` with a link to the user's file. Call this once dkron has read the copy.
///
/// The link is prepared together with the copy, because only the process that executes dkron knows the user's file.
pub fn link_to_original(run_dir: &Path) {
    let paths = fs::read_dir(run_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    for link in paths.filter(|path| path.extension().is_some_and(|extension| extension == LINK_EXTENSION)) {
        let _ = fs::rename(&link, link.with_extension(""));
    }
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
    replace_link(&run_dir.join(PLUGINS_DIR), &absolute(directory)?.join(PLUGINS_DIR))
}

fn replace_link(link: &Path, target: &Path) -> io::Result<()> {
    if fs::read_link(link).is_ok_and(|current_target| current_target == target) {
        return Ok(());
    }
    match fs::remove_file(link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    symlink(target, link)
}

#[cfg(test)]
mod tests;
