//! Starts child processes that the kernel kills when the test program dies, even by SIGKILL.
//!
//! Setting the parent-death signal between fork and exec would need unsafe code. Instead, the test program starts a copy
//! of itself as a launcher, which sets the signal and then executes the real program. The setting survives `exec`.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::{self, Command, ExitCode};

use anyhow::{Context, Result};
use rustix::process::{Signal, set_parent_process_death_signal};

/// When the test program gets this flag as its first argument, it runs no tests. Instead it sets its parent-death
/// signal and executes another program.
const LAUNCHER_FLAG: &str = "--tied-to-parent";

/// A command that runs `program`, and is killed when the thread that spawns it ends.
pub fn command(program: &Path) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("finding the test program")?);
    command.args([LAUNCHER_FLAG, &process::id().to_string()]).arg(program);
    Ok(command)
}

/// Call this first in `main`. If this process was started through `command`, it sets the parent-death signal and
/// replaces itself with the program that was passed to `command`. In that case, this function returns only on failure.
pub fn exec_if_launcher() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != LAUNCHER_FLAG {
        return None;
    }
    let error = exec_with_death_signal(arguments.collect());
    eprintln!("cannot execute the program: {error:#}");
    Some(ExitCode::from(127))
}

fn exec_with_death_signal(mut arguments: Vec<OsString>) -> anyhow::Error {
    if arguments.len() < 2 {
        return anyhow::anyhow!("{LAUNCHER_FLAG} PARENT PROGRAM [ARGUMENT...]");
    }
    if let Err(error) = set_parent_process_death_signal(Some(Signal::KILL)) {
        return error.into();
    }
    let rest = arguments.split_off(2);
    // Check that the parent is still alive. If it died before the parent-death signal was set, the kernel will never
    // send that signal.
    if arguments[0] != *parent_id().to_string() {
        return anyhow::anyhow!("the parent is gone");
    }
    Command::new(&arguments[1]).args(rest).exec().into()
}
