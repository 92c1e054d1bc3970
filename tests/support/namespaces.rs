//! Runs a test suite in its own unnamed network, PID and mount namespaces. However the suite ends, the kernel removes
//! everything in them, so nothing is left on the machine and no address can collide.
//!
//! The test program starts a copy of itself in the namespaces. The outer process forwards signals to the inner one, and
//! holds its standard input open. When that pipe closes, the inner process knows that the outer one has died.

use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{self, Command, ExitCode, Stdio};
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, getuid, kill_process};
use signal_hook::iterator::Signals;

use crate::interrupt;

/// The environment variable that tells a copy of the test program that it is running inside the new namespaces.
const INSIDE: &str = "DKRON_HA_TIER_INSIDE";

/// The programs that a suite needs in order to run in its own namespaces, each with an argument that makes it exit
/// successfully.
const TOOLS: [(&str, &str); 5] =
    [("unshare", "--version"), ("nsenter", "--version"), ("ip", "-V"), ("mount", "--version"), ("sleep", "--version")];

/// Whether this process is the copy of the test program that runs in the new namespaces. Its network namespace is the
/// one that routes between the pods.
///
/// If so, this call also arranges for the process to exit when the original test program, which started it, dies.
pub fn is_inside() -> bool {
    let inside = std::env::var_os(INSIDE).is_some();
    if inside {
        thread::spawn(exit_with_outer_process);
    }
    inside
}

/// Runs a copy of this program in new namespaces, with these extra environment variables, and returns its exit code.
/// Fails if this machine cannot create namespaces.
pub fn enter(variables: &[(&str, &str)]) -> Result<ExitCode> {
    check_support()?;
    run_inner_process(variables)
}

/// The `unshare` command that creates the namespaces. Without root, it also creates a user namespace.
fn unshare() -> Command {
    let mut command = Command::new("unshare");
    if !getuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"]);
    command
}

fn check_support() -> Result<()> {
    for (tool, argument) in TOOLS {
        let status = Command::new(tool).arg(argument).stdout(Stdio::null()).stderr(Stdio::null()).status();
        ensure!(status.is_ok_and(|status| status.success()), "the program `{tool}` is missing");
    }
    let script = "ip link add one type veth peer name other && echo 1 > /proc/sys/net/ipv4/ip_forward";
    let output = unshare().args(["sh", "-c", script]).output().context("unshare")?;
    if !output.status.success() {
        bail!("namespaces are not allowed here: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

fn run_inner_process(variables: &[(&str, &str)]) -> Result<ExitCode> {
    let mut signals = Signals::new(interrupt::TERMINATION_SIGNALS).context("installing signal handlers")?;
    let mut inside = unshare()
        .arg(std::env::current_exe().context("finding this program")?)
        .args(std::env::args_os().skip(1).collect::<Vec<OsString>>())
        .env(INSIDE, "1")
        .envs(variables.iter().copied())
        .stdin(Stdio::piped())
        // Put the copy of the test program in its own process group, so that it gets Ctrl-C only when this process
        // forwards it.
        .process_group(0)
        .spawn()
        .context("entering the namespaces")?;
    // Keep the child's standard input open, because the child exits when that pipe closes. `wait` would close the pipe
    // if it were left in the `Child`.
    let _held = inside.stdin.take();
    let unshared = Pid::from_child(&inside);
    thread::spawn(move || {
        for (number, _) in signals.forever().enumerate() {
            let target = if number == 0 { only_child(unshared) } else { None };
            // The first termination signal sends SIGTERM to the copy of the test program in the namespaces, so that it
            // can clean up. A second signal kills `unshare`, and with it that copy.
            let _ =
                target.map_or_else(|| kill_process(unshared, Signal::KILL), |child| kill_process(child, Signal::TERM));
        }
    });
    let status = inside.wait().context("waiting for the inner process")?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// The PID of the only child of `parent`, or `None` if it has no child yet.
pub fn only_child(parent: Pid) -> Option<Pid> {
    let parent = parent.as_raw_nonzero();
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
    Pid::from_raw(children.split_whitespace().next()?.parse().ok()?)
}

/// Blocks until standard input closes, and then exits. Standard input closes when the original test program, outside
/// the namespaces, dies.
fn exit_with_outer_process() {
    let mut buffer = [0];
    while std::io::stdin().read(&mut buffer).is_ok_and(|length| length > 0) {}
    process::exit(1);
}
