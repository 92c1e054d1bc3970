//! The dkron executables that the conformance checks run against.

use std::env;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// A dkron under test.
#[derive(Clone)]
pub struct Subject {
    pub program: PathBuf,
    /// "fake" or "real", a space, and the version that this dkron reports.
    pub label: String,
    /// dkron's major version: 3 or 4.
    pub major_version: u8,
    pub is_fake: bool,
}

impl Subject {
    /// The fake dkron as versions 4 and 3, and the real ones that `DKRON_BIN` and `DKRON_BIN_V3` name.
    pub fn all() -> Vec<Self> {
        let mut subjects = vec![Self::fake(4), Self::fake(3)];
        for variable in ["DKRON_BIN", "DKRON_BIN_V3"] {
            if let Some(program) = env::var_os(variable) {
                subjects.push(Self::real(Path::new(&program)));
            }
        }
        subjects
    }

    fn fake(major_version: u8) -> Self {
        let version = if major_version == 3 { "3.2.7" } else { "4.2.1" };
        Self { program: fake_dkron_link().to_owned(), label: format!("fake {version}"), major_version, is_fake: true }
    }

    fn real(program: &Path) -> Self {
        let output =
            Command::new(program).arg("version").output().expect("DKRON_BIN and DKRON_BIN_V3 must name executables");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let version = stdout.lines().find_map(|line| line.strip_prefix("Version: ")).unwrap_or("unknown");
        let major_version = if version.trim_start_matches('v').starts_with('3') { 3 } else { 4 };
        Self { program: program.to_owned(), label: format!("real {version}"), major_version, is_fake: false }
    }

    /// Whether this is dkron 4.1 or later.
    pub fn is_at_least_4_1(&self) -> bool {
        self.major_version == 4 && !self.label.contains(" 4.0.")
    }

    pub fn is_at_least_4_2(&self) -> bool {
        self.is_at_least_4_1() && !self.label.contains(" 4.1.")
    }

    /// Whether this dkron can clear a job's history, and knows `@after`. The fake has both even as dkron 3.
    pub fn has_features_of_4_1(&self) -> bool {
        self.is_fake || self.is_at_least_4_1()
    }

    /// Builds a command that runs this dkron without any inherited `DKRON_` variables.
    pub fn command(&self) -> Command {
        self.with_environment(Command::new(&self.program))
    }

    /// Like `command`, but `launcher` starts this dkron, whose path becomes its next argument.
    pub fn command_through(&self, mut launcher: Command) -> Command {
        launcher.arg(&self.program);
        self.with_environment(launcher)
    }

    fn with_environment(&self, mut command: Command) -> Command {
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DKRON_")) {
            command.env_remove(name);
        }
        if self.is_fake {
            command.env("DKRON_STANDIN_GENERATION", self.major_version.to_string());
        }
        command
    }
}

/// Returns a symlink named `dkron` that points to this test program. When it is invoked under that name, the program
/// acts as the fake dkron.
fn fake_dkron_link() -> &'static Path {
    static LINK: OnceLock<PathBuf> = OnceLock::new();
    LINK.get_or_init(|| {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("dkron-{}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a directory below target/tmp");
        let link = directory.join("dkron");
        symlink(env::current_exe().expect("this program has a path"), &link).expect("a symbolic link");
        link
    })
}
