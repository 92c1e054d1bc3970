//! The child and the orphans: started, signalled, reaped. Only the thread of the main loop calls these, so that a process
//! identifier is never used after its process was reaped.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::PoisonError;

use nix::errno::Errno;
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid};

use super::command::Prepared;
use super::exit::Exit;
use super::tools::CALLED;

/// A child that could not be started.
#[derive(Debug, thiserror::Error)]
#[error("cannot execute {}: {source}{}", program.display(), hint(source))]
pub struct StartError {
    program: PathBuf,
    source: io::Error,
}

/// Its file was found a moment ago.
fn hint(source: &io::Error) -> &'static str {
    if source.kind() == io::ErrorKind::NotFound { "; is the interpreter that it names missing?" } else { "" }
}

impl StartError {
    /// The code that shells give.
    pub fn exit(&self) -> Exit {
        match self.source.kind() {
            io::ErrorKind::NotFound => Exit::NotFound,
            io::ErrorKind::OutOfMemory | io::ErrorKind::WouldBlock => Exit::System,
            _ => Exit::NotExecutable,
        }
    }
}

/// Makes every orphan below this program its child, also where it is not PID 1 (`shareProcessNamespace`).
///
/// # Errors
/// What the system says.
pub fn adopt_orphans() -> io::Result<()> {
    let own = getpid();
    if own.is_init() { Ok(()) } else { Ok(set_child_subreaper(Some(own))?) }
}

/// Starts the file `program` with this program's directory, standard streams and process group.
///
/// # Errors
/// [`StartError`].
pub fn start(program: &Path, prepared: &Prepared) -> Result<Pid, StartError> {
    let child = command(program, prepared).spawn();
    child.map(|child| Pid::from_child(&child)).map_err(|source| StartError { program: program.to_owned(), source })
}

/// Becomes that program; returns only where it cannot.
pub fn exec(program: &Path, prepared: &Prepared) -> StartError {
    StartError { program: program.to_owned(), source: command(program, prepared).exec() }
}

fn command(program: &Path, prepared: &Prepared) -> Command {
    let mut words = prepared.words.iter();
    let mut command = Command::new(program);
    command.arg0(words.next().map_or(program.as_os_str(), |word| word.as_os_str())).args(words);
    for name in &prepared.unset {
        command.env_remove(name);
    }
    command.envs(prepared.set.iter().map(|(name, value)| (name, value)));
    command
}

/// Sends a signal to one process alone: plugins and jobs share dkron's group.
pub fn send(pid: Pid, signal: Signal) {
    // It may have ended just now; then there is nobody to tell.
    let _ = kill_process(pid, signal);
}

/// Takes in every process that has ended, unless somebody else waits for the one that comes first: it has to be called again after that.
/// Says how `child` ended if it is among them, and counts all others as `orphans`.
pub fn reap(child: &mut Option<Pid>, orphans: &mut u64) -> Option<Exit> {
    let mut own = None;
    let called = CALLED.lock().unwrap_or_else(PoisonError::into_inner);
    let next = || waitid(Id::All, WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT);
    loop {
        let ended = match next() {
            Ok(status) => status.pid().and_then(|pid| Pid::from_raw(pid.as_raw())),
            Err(Errno::EINTR) => continue,
            Err(_) => None,
        };
        let Some(pid) = ended.filter(|pid| !called.contains(pid)) else { return own };
        let exit = waitpid(Some(pid), WaitOptions::NOHANG).ok().flatten().and_then(|(_, status)| Exit::of(status));
        match exit {
            Some(exit) if Some(pid) == *child => (*child, own) = (None, Some(exit)),
            Some(_) => *orphans += 1,
            None => {}
        }
    }
}
