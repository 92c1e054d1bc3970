//! `install DEST`: this program copies itself into the volume that the dkron container sees. No shell, nothing but DEST is written.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

/// The running program, also where its file was replaced or deleted meanwhile.
const OWN_PROGRAM: &str = "/proc/self/exe";

/// Copies the running program to the file `destination`, which any user may read and execute and nobody change. Missing parents are made.
///
/// # Errors
/// What the system says; `destination` is then what it was before: who opens it at any moment finds a whole file, or none.
pub fn install(destination: &Path) -> io::Result<()> {
    let name = destination.file_name().ok_or_else(|| io::Error::other("the path names no file"))?;
    let parent = destination.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Other users have to reach it.
    umask(Mode::empty());
    DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
    // In containers the number is always 1: what a killed attempt left behind is found again instead of piling up.
    let beside = parent.join(format!(".{}.{}.tmp", name.display(), std::process::id()));
    let copy = || {
        // It may be a link that somebody put there.
        drop(fs::remove_file(&beside));
        fs::copy(OWN_PROGRAM, &beside)?;
        fs::set_permissions(&beside, Permissions::from_mode(0o555))?;
        File::open(&beside)?.sync_all()?;
        fs::rename(&beside, destination)?;
        File::open(parent)?.sync_all()
    };
    copy().inspect_err(|_| drop(fs::remove_file(&beside)))
}
