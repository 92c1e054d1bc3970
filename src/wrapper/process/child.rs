//! Starts and reaps the child process, and reaps orphans.
//!
//! Only the main loop's thread calls these functions, so a PID is never used after its process has been reaped.

use std::ffi::OsString;
use std::io::{self, PipeWriter};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::errno::Errno;
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, test_kill_process, waitpid};

use super::dkron_cli::RUNNING_PIDS;
use crate::common::mutex::lock;
use crate::wrapper::exit::Exit;
use crate::wrapper::settings::command::ChildCommand;

/// The output streams to give to the child.
pub struct Streams {
    pub stdout: PipeWriter,
    pub stderr: PipeWriter,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot execute {}: {source}{}", program.display(), interpreter_hint(source))]
pub struct StartError {
    program: PathBuf,
    source: io::Error,
}

/// Returns a hint to append to the error message if starting the program failed with `NotFound`. The executable was
/// located just before the start, so the missing file is most likely its interpreter.
fn interpreter_hint(source: &io::Error) -> &'static str {
    if source.kind() == io::ErrorKind::NotFound { "; check that its interpreter exists in the image" } else { "" }
}

impl StartError {
    /// The exit code for this error, following the conventions of shells.
    pub fn exit(&self) -> Exit {
        match self.source.kind() {
            io::ErrorKind::NotFound => Exit::NotFound,
            io::ErrorKind::OutOfMemory | io::ErrorKind::WouldBlock => Exit::SystemError,
            _ => Exit::NotExecutable,
        }
    }
}

/// Makes the wrapper the parent of its orphaned descendants, even if it is not PID 1 (`shareProcessNamespace`).
pub fn adopt_orphans() -> io::Result<()> {
    let own_pid = getpid();
    if own_pid.is_init() { Ok(()) } else { Ok(set_child_subreaper(Some(own_pid))?) }
}

/// Starts `program`, which inherits the wrapper's working directory and process group. It also inherits the standard
/// streams, except for those in `output`. The changes in `prepared` apply to `variables`.
pub fn start(
    program: &Path,
    prepared: &ChildCommand,
    variables: &[(OsString, OsString)],
    output: Option<Streams>,
) -> Result<Pid, StartError> {
    let mut command = Command::new(program);
    prepare(command.env_clear().envs(variables.iter().cloned()), prepared);
    if let Some(Streams { stdout, stderr }) = output {
        command.stdout(stdout).stderr(stderr);
    }
    match command.spawn() {
        Ok(child) => Ok(Pid::from_child(&child)),
        Err(source) => Err(StartError { program: program.to_owned(), source }),
    }
}

/// Replaces the current process with `program`. Returns only on failure.
pub fn exec(program: &Path, prepared: &ChildCommand) -> StartError {
    StartError { program: program.to_owned(), source: prepare(&mut Command::new(program), prepared).exec() }
}

fn prepare<'a>(command: &'a mut Command, prepared: &ChildCommand) -> &'a mut Command {
    if let Some((arg0, args)) = prepared.argv.split_first() {
        command.arg0(arg0).args(args);
    }
    for name in &prepared.unset_env {
        command.env_remove(name);
    }
    command.envs(prepared.set_env.iter().map(|(name, value)| (name, value)))
}

/// Whether the wrapper is allowed to signal `pid`. It needs the capability `KILL` for a process of another user.
pub fn may_signal(pid: Pid) -> bool {
    test_kill_process(pid) != Err(rustix::io::Errno::PERM)
}

/// Reaps exited processes. If `child` is among them, returns its exit status. Every other process is
/// counted in `orphans_reaped`.
///
/// This function does not reap the dkron subcommands that the `dkron_cli` module starts, because that module waits for
/// them itself. `waitid` keeps returning such a process until it is reaped, so this function returns early when it
/// meets one. The caller must call it again once `dkron_cli` has reaped the subcommand.
pub fn reap(child: Option<Pid>, orphans_reaped: &mut u64) -> Option<Exit> {
    let mut child_exit = None;
    let subcommands = lock(&RUNNING_PIDS);
    // `WNOWAIT` reports an exited process without reaping it.
    let peek_exited = || waitid(Id::All, WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT);
    loop {
        let exited = match peek_exited() {
            Ok(status) => status.pid().and_then(|pid| Pid::from_raw(pid.as_raw())),
            Err(Errno::EINTR) => continue,
            Err(_) => None,
        };
        let Some(pid) = exited.filter(|pid| !subcommands.contains(pid)) else { return child_exit };
        let reaped = waitpid(Some(pid), WaitOptions::NOHANG).ok().flatten();
        match reaped.and_then(|(_, status)| Exit::from_wait_status(status)) {
            Some(exit) if Some(pid) == child => child_exit = Some(exit),
            Some(_) => *orphans_reaped += 1,
            None => {}
        }
    }
}
