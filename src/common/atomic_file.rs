//! Atomic file writes: a reader sees either the old content or the new content, never a partial file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Selects the permissions of a file, and whether the write must survive a crash of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Synced to disk before the write returns, and world-readable. For persistent state that contains no secrets.
    Durable,
    /// Readable only by its owner, and not synced. For files that may contain keys and are recreated at every start.
    Private,
    /// World-readable, and not synced. For files that are rewritten every few seconds, so that losing one is harmless.
    Transient,
}

/// Writes `content` to `<path>.new`, and renames that file to `path`.
///
/// # Errors
/// Returns the first I/O error. Unless the rename has already happened, the old file is unchanged.
pub fn write(path: &Path, content: &[u8], mode: WriteMode) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");
    let temp_path = Path::new(&temp_path);
    let permissions = match mode {
        WriteMode::Durable | WriteMode::Transient => 0o644,
        WriteMode::Private => 0o600,
    };
    let is_durable = mode == WriteMode::Durable;

    // A temporary file left behind by a crash may have different permissions, so it must not be reused.
    match fs::remove_file(temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(permissions).open(temp_path)?;
    file.write_all(content)?;
    if is_durable {
        file.sync_all()?;
    }
    fs::rename(temp_path, path)?;
    match path.parent() {
        // The rename is only durable once the directory has been synced.
        Some(directory) if is_durable => File::open(directory)?.sync_all(),
        _ => Ok(()),
    }
}
