//! Locates and runs the `dkron-ha` binary under test.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use test_support::kubernetes::command::{self, Output};

/// The `dkron-ha` binary that Cargo built along with this suite.
pub fn path() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_dkron-ha"))
}

/// The size of the writes with which containerd unpacks an image.
const UNPACK_BLOCK_BYTES: usize = 32 * 1024;

/// The binary to run as the sidecar. Set `DKRON_HA_PROGRAM` to test the static release binary instead of [`path`].
pub fn sidecar_path() -> PathBuf {
    std::env::var_os("DKRON_HA_PROGRAM").map_or_else(|| path().to_owned(), PathBuf::from)
}

/// Copies a binary into `directory` in the way that a container runtime writes it to a node.
///
/// Linux can cache a file in blocks as large as the writes that created it, and maps a whole block when a process
/// touches one page of it. The same sidecar therefore has 9 MiB more resident memory if it runs from the linker's output.
pub fn unpack(binary: &Path, directory: &Path) -> std::io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    let mut copy = tempfile::NamedTempFile::new_in(directory)?;
    fs::read(binary)?.chunks(UNPACK_BLOCK_BYTES).try_for_each(|block| copy.write_all(block))?;
    copy.as_file().set_permissions(fs::metadata(binary)?.permissions())?;
    let destination = directory.join("dkron-ha");
    copy.persist(&destination)?;
    Ok(destination)
}

/// Whether `DKRON_HA_PROGRAM` is set, in which case [`sidecar_path`] is assumed to be a release binary.
pub fn is_release_binary() -> bool {
    std::env::var_os("DKRON_HA_PROGRAM").is_some()
}

/// Runs `dkron-ha` with an empty environment, and waits for it to exit.
pub fn dkron_ha(arguments: &[&str], stdin: &str) -> Result<Output> {
    let title = format!("dkron-ha {}", arguments.join(" "));
    command::run(Command::new(path()).args(arguments).env_clear(), stdin, title)
}
