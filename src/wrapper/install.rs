//! `dkron-ha-init install DEST`: copies the wrapper into a volume that the dkron container mounts. This needs no shell,
//! and no write access outside the destination directory.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

/// Refers to the running executable even if its file has been replaced or deleted.
const CURRENT_EXE: &str = "/proc/self/exe";

/// Copies the running executable to `destination` with mode 0555, and creates missing parent directories.
///
/// The file is replaced atomically, so a reader never sees a partial copy, even after an error.
pub fn install(destination: &Path) -> io::Result<()> {
    let name = destination.file_name().ok_or_else(|| io::Error::other("the path has no file name"))?;
    let parent = destination.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Clear the umask so that new directories get mode 0755. The dkron container may run as another user, who must be
    // able to enter them.
    umask(Mode::empty());
    DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
    // The name of the temporary file contains the PID, which in a container is always 1. So a retry reuses the name of
    // an attempt that was killed, and leaves no extra file behind.
    let temp_path = parent.join(format!(".{}.{}.tmp", name.display(), std::process::id()));
    let copy = || {
        // Remove any file at the temporary path first. It could be a link, which the copy would write through.
        drop(fs::remove_file(&temp_path));
        fs::copy(CURRENT_EXE, &temp_path)?;
        fs::set_permissions(&temp_path, Permissions::from_mode(0o555))?;
        File::open(&temp_path)?.sync_all()?;
        fs::rename(&temp_path, destination)?;
        File::open(parent)?.sync_all()
    };
    copy().inspect_err(|_| drop(fs::remove_file(&temp_path)))
}
