//! Waits for the exit of a process that is not the wrapper's child, and so sends it no SIGCHLD.

use std::io;
use std::os::fd::AsFd as _;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{PidfdFlags, pidfd_open};

use super::proc_fs;
use super::table::ProcessId;
use crate::wrapper::sys::threads;

/// Calls `on_exit` on another thread when the process has exited.
///
/// # Errors
/// The process has already been reaped, the kernel is older than Linux 5.3, or no thread can be spawned.
pub fn start(id: ProcessId, on_exit: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let process = pidfd_open(id.pid, PidfdFlags::empty())?;
    threads::run_task(Box::new(move || {
        // The first check rules out that the PID was reused before it was opened.
        while proc_fs::is_running(id)
            && poll(&mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE) == Err(Errno::EINTR)
        {
        }
        on_exit();
    }))
}
