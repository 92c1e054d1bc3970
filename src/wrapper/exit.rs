//! The wrapper's exit codes. dkron itself exits only with 0 or 1, so the wrapper uses other codes to show what else has
//! failed.

use std::process::ExitCode;

use rustix::process::WaitStatus;

/// Why the wrapper, or a process that it started, has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The exit code of the wrapper's child process, or 0 after a successful subcommand of the wrapper.
    Code(u8),
    /// This signal killed the child, or stopped the wrapper while it had no child.
    Signal(i32),
    /// The command line is invalid.
    Usage,
    /// The operating system refused something essential, such as a thread, a signal handler or a process.
    SystemError,
    /// `install` could not write the destination file.
    InstallFailed,
    /// An environment variable has an invalid value.
    InvalidSettings,
    /// The command exists but cannot be executed.
    NotExecutable,
    /// The command was not found.
    NotFound,
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Self::Code(code) => code,
            // Signal numbers range from 1 to 64, so 128 plus the signal number cannot overflow a `u8`.
            Self::Signal(signal) => 128 + u8::try_from(signal).unwrap_or(0),
            Self::Usage => 64,
            Self::SystemError => 70,
            Self::InstallFailed => 73,
            Self::InvalidSettings => 78,
            Self::NotExecutable => 126,
            Self::NotFound => 127,
        }
    }

    /// Converts the result of waiting for a process. Returns `None` if the process has not exited, but was only stopped
    /// or continued.
    pub fn from_wait_status(status: WaitStatus) -> Option<Self> {
        match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => u8::try_from(code).ok().map(Self::Code),
            (None, Some(signal)) => Some(Self::Signal(signal)),
            (None, None) => None,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
