//! Runs a program under a seccomp filter that kills it if it makes an outbound network call. The program can still
//! accept connections and respond on them.
//!
//! A filter survives `exec`. A copy of the test program therefore acts as a launcher: it installs the filter, and then
//! executes the real program.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Output, Stdio};

use anyhow::{Context, Result};
use nix::libc;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

/// When the test program gets this flag as its first argument, it runs no tests. Instead it installs the seccomp filter
/// and executes another program.
const LAUNCHER_FLAG: &str = "--forbid-outbound-calls";

/// Turns `test_program`, a command for this test program, into one that runs `program` under the filter. Arguments that
/// are added later go to `program`.
pub fn with_filter(mut test_program: Command, program: &Path) -> Command {
    test_program.arg(LAUNCHER_FLAG).arg(program);
    test_program
}

/// If this process was started through [`with_filter`], installs the seccomp filter and replaces the process with the
/// program that was passed to `with_filter`. In that case, this function returns only on failure.
pub fn exec_if_filter_launcher() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != LAUNCHER_FLAG {
        return None;
    }
    let program = arguments.next()?;
    let error = match install_filter() {
        Ok(()) => Command::new(program).args(arguments).exec().into(),
        Err(error) => error,
    };
    eprintln!("{error:#}");
    Some(ExitCode::from(127))
}

/// Returns why seccomp filters cannot be used on this machine, or `None` if they can.
pub fn unavailable_reason() -> Option<String> {
    match list_tests_under_filter() {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Some(format!("{error:#}")),
    }
}

/// Checks that the seccomp filter can be installed, by running this test program with `--list` under the filter.
fn list_tests_under_filter() -> Result<Output> {
    let test_program = std::env::current_exe().context("finding the test program")?;
    let output = with_filter(Command::new(&test_program), &test_program).arg("--list").stdin(Stdio::null()).output();
    output.context("starting the test program")
}

fn install_filter() -> Result<()> {
    let program = build_filter().and_then(BpfProgram::try_from).context("building the seccomp filter")?;
    seccompiler::apply_filter(&program).context("the kernel rejected the seccomp filter")
}

/// Builds a filter that kills the process on every system call that could start outbound traffic.
fn build_filter() -> Result<SeccompFilter, BackendError> {
    // Allow `sendto` if its address is null. That is how `send` is implemented, and it can only write to an existing
    // connection.
    const SENDTO_ADDRESS_ARGUMENT: u8 = 4;
    let has_address = SeccompCondition::new(SENDTO_ADDRESS_ARGUMENT, SeccompCmpArgLen::Qword, SeccompCmpOp::Ne, 0)?;
    let rules = BTreeMap::from([
        (libc::SYS_connect, vec![]),
        (libc::SYS_sendto, vec![SeccompRule::new(vec![has_address])?]),
        // Forbid `sendmsg` and `sendmmsg` entirely, because they pass the destination address in memory, which a
        // seccomp filter cannot inspect.
        (libc::SYS_sendmsg, vec![]),
        (libc::SYS_sendmmsg, vec![]),
        // Forbid io_uring, because the operations that go through it bypass the seccomp filter.
        (libc::SYS_io_uring_setup, vec![]),
    ]);
    SeccompFilter::new(rules, SeccompAction::Allow, SeccompAction::KillProcess, std::env::consts::ARCH.try_into()?)
}
