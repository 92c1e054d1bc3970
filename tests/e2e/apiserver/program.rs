//! Locates and runs the `dkron-ha` binary under test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::command::{self, Output};

/// The `dkron-ha` binary that Cargo built along with this suite.
pub fn path() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_dkron-ha"))
}

/// The binary to run as the sidecar. Set `DKRON_HA_PROGRAM` to test the static release binary instead of [`path`].
pub fn sidecar_path() -> PathBuf {
    std::env::var_os("DKRON_HA_PROGRAM").map_or_else(|| path().to_owned(), PathBuf::from)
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
