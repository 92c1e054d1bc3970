//! Selects the dkron that the servers run: a real one named by an environment variable, or the fake dkron.

use std::fmt;
use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

/// Whether a dkron executable is real or the fake. Timings are only meaningful if they were measured with real dkron.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DkronKind {
    Real,
    /// The fake dkron, which is this test program when it is invoked under the name `dkron`.
    Fake,
}

/// A dkron executable and its version.
#[derive(Clone, Debug)]
pub struct Dkron {
    kind: DkronKind,
    program: PathBuf,
    version: String,
    raft_tls: bool,
}

impl Dkron {
    /// The dkron that `DKRON_BIN` names, or else the fake dkron as version 4.
    pub fn primary() -> Result<Self> {
        match std::env::var_os("DKRON_BIN") {
            Some(program) => Self::real(Path::new(&program)),
            None => Self::fake("4"),
        }
    }

    /// The dkron that `DKRON_BIN_V3` names, or else the fake dkron as version 3.
    pub fn v3() -> Result<Self> {
        let Some(program) = std::env::var_os("DKRON_BIN_V3") else { return Self::fake("3") };
        let dkron = Self::real(Path::new(&program))?;
        ensure!(dkron.version.starts_with("3."), "DKRON_BIN_V3 must be dkron 3, but is {dkron}");
        Ok(dkron)
    }

    /// The fake dkron with TLS on its Raft port, like Dkron Pro. Open-source dkron has no such option.
    pub fn with_raft_tls() -> Result<Self> {
        Ok(Self { raft_tls: true, ..Self::fake("4")? })
    }

    /// The real releases that the variables name, oldest first.
    pub fn releases() -> Result<Vec<Self>> {
        let paths: Vec<_> =
            ["DKRON_BIN_V3", "DKRON_BIN"].iter().filter_map(std::env::var_os).map(PathBuf::from).collect();
        paths.iter().map(|program| Self::real(program)).collect()
    }

    fn real(program: &Path) -> Result<Self> {
        let program = program.canonicalize().with_context(|| format!("{}", program.display()))?;
        Ok(Self { kind: DkronKind::Real, version: version(&program)?, program, raft_tls: false })
    }

    fn fake(major_version: &str) -> Result<Self> {
        let program = std::env::current_exe().context("finding this program")?;
        Ok(Self { kind: DkronKind::Fake, program, version: major_version.to_owned(), raft_tls: false })
    }

    /// The executable. The fake acts as dkron 4 if it is given the name `dkron`.
    pub fn program(&self) -> &Path {
        &self.program
    }

    pub fn kind(&self) -> DkronKind {
        self.kind
    }

    /// Whether this is dkron 4.1 or later. Those versions retry a run on another server if the first is not ready, and
    /// report dead plugins in `/health`.
    pub fn is_v4_1_or_later(&self) -> bool {
        self.is_v4_or_later() && !self.version.starts_with("4.0.")
    }

    pub fn is_v4_or_later(&self) -> bool {
        !self.version.starts_with('3')
    }

    /// Creates the directory `dir` for use in `PATH`, and puts this dkron in it under the name `dkron`. Returns the
    /// path of that file.
    pub fn install(&self, dir: &Path) -> Result<PathBuf> {
        std::fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
        let program = dir.join("dkron");
        if self.kind == DkronKind::Real {
            symlink(&self.program, &program).with_context(|| format!("linking {}", program.display()))?;
            return Ok(program);
        }
        // Start the fake dkron through a script that sets the `DKRON_STANDIN_*` variables that configure it. Setting
        // them on the container would be unreliable, because the wrapper may change the environment that it passes on
        // to dkron.
        let link_dir = dir.join("fake");
        std::fs::create_dir_all(&link_dir).with_context(|| format!("creating {}", link_dir.display()))?;
        let link = link_dir.join("dkron");
        symlink(&self.program, &link).with_context(|| format!("linking {}", link.display()))?;
        let variables =
            format!("DKRON_STANDIN_GENERATION={} DKRON_STANDIN_RAFT_TLS={}", self.version, u8::from(self.raft_tls));
        let script = format!("#!/bin/sh\n{variables} exec {} \"$@\"\n", link.display());
        std::fs::write(&program, script).with_context(|| format!("writing {}", program.display()))?;
        let mode = Permissions::from_mode(0o755);
        std::fs::set_permissions(&program, mode).with_context(|| format!("making {} executable", program.display()))?;
        Ok(program)
    }
}

impl fmt::Display for Dkron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            DkronKind::Fake => write!(f, "fake dkron {}", self.version),
            DkronKind::Real => write!(f, "dkron {}", self.version),
        }
    }
}

fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("version").output().with_context(|| format!("{}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let Some(version) = text.lines().find_map(|line| line.strip_prefix("Version: ")) else {
        bail!("`{} version` printed no version: {text}", program.display());
    };
    Ok(version.trim().trim_start_matches('v').to_owned())
}
