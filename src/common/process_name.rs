//! Gives a long-running process of dkron-ha a name without `dkron`, so that `pgrep dkron` finds what it would without
//! injection.

use std::env;
use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Call this first, because it executes the program again. That is how to change the first argument, which the `pgrep` of
/// `BusyBox` matches. If it fails, the process goes on under its old name.
pub fn change(name: &CStr) {
    let mut args = env::args_os();
    let first_argument = OsStr::from_bytes(name.to_bytes());
    if args.next().is_some_and(|first| first != first_argument)
        && let Ok(program) = env::current_exe()
    {
        drop(Command::new(program).arg0(first_argument).args(args).exec());
    }
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(name);
}
