//! The wrapper as PID 1 in an otherwise empty root directory, with no shell, `/proc` or `/dev`, as in an image built
//! `FROM scratch`. The wrapper is the only program there, so it also serves as its own child.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::{Signal, kill_process};
use tempfile::TempDir;
use test_support::wait::eventually;

use crate::namespaces::unshare_pid;
use crate::orphans::{orphan_count, parse_reaped_count};
use crate::pid_one::host_pid;
use crate::process_tree::children;
use crate::signals::signal_count;
use crate::wrapper::{RunningWrapper, WrapperCommand, wrapper_path};

/// The wrapper's path inside the root directory.
const WRAPPER: &str = "/dkron-ha-init";

/// Signals that kill a process by default. SIGPIPE is left out, because it does not kill `dkron-ha-init --help`, which
/// these tests run as the wrapper's child.
const FATAL_SIGNALS: [Signal; 8] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::USR1, Signal::ALARM, Signal::TERM, Signal::VTALARM, Signal::SYS];

/// Creates a root directory with the wrapper and, unless it is linked statically, its shared libraries.
fn create_root() -> TempDir {
    let root = tempfile::tempdir().expect("a temporary directory");
    let wrapper = wrapper_path();
    let ldd_output = Command::new("ldd").arg(&wrapper).output().map(|output| output.stdout).unwrap_or_default();
    let ldd_output = String::from_utf8(ldd_output).expect("UTF-8 output");
    let libraries: Vec<_> = ldd_output.split_whitespace().filter(|field| field.starts_with('/')).collect();
    let copies = libraries.iter().map(|library| (*library, *library)).chain([(&*wrapper, WRAPPER)]);
    for (source, path_in_root) in copies {
        let destination = root.path().join(&path_in_root[1..]);
        fs::create_dir_all(destination.parent().expect("a parent directory")).expect("create the parent directory");
        // `cp` makes the copy, to avoid the "Text file busy" error that `wrapper::write_executable` describes.
        assert!(Command::new("cp").args(["-L", source]).arg(destination).status().expect("run cp").success());
    }
    println!("the root directory contains the wrapper and {} libraries", libraries.len());
    root
}

/// Returns a command that runs the shell code `setup`, and then the wrapper with `root` as its root directory.
fn chroot_command(unshare: &[&str], root: &Path, setup: &str, arguments: &[&str]) -> WrapperCommand {
    let script = format!("{setup} exec chroot '{}' {WRAPPER} \"$@\"", root.display());
    WrapperCommand::new(arguments).prefix(&[unshare, &["sh", "-c", &script]].concat())
}

/// Starts the wrapper with a child that runs until a signal kills it.
///
/// The child is `dkron-ha-init --help`, which blocks because its stdout is a full pipe.
fn start_with_blocked_child(unshare: &[&str], root: &Path) -> RunningWrapper {
    let setup = "mkfifo full; exec 3<>full; dd if=/dev/zero of=full bs=4096 oflag=nonblock 2>/dev/null; exec >&3;";
    let wrapper = chroot_command(unshare, root, setup, &["run", "--", WRAPPER, "--help"]).spawn();
    wrapper.wait_for_text("stderr", "starting the command unchanged");
    eventually("the child to block", || {
        children(host_pid(&wrapper)).iter().any(|child| {
            let cmdline =
                fs::read_to_string(format!("/proc/{}/cmdline", child.pid.as_raw_nonzero())).unwrap_or_default();
            cmdline.ends_with("--help\0") && child.state == 'S'
        })
    });
    wrapper
}

#[test]
fn exits_with_the_usual_codes() {
    let Some(unshare) = unshare_pid() else { return };
    let root = create_root();
    let command = |arguments: &[&str]| chroot_command(&unshare, root.path(), "", arguments);
    let cases: [(&[&str], i32); 7] = [
        (&["run", "--", WRAPPER, "--version"], 0),
        (&["run", "--", WRAPPER, "start"], 64),
        // Without `/proc`, `install` cannot find its own executable.
        (&["run", "--", WRAPPER, "install", "/copy"], 73),
        (&["run", "--", "/nothing"], 127),
        (&["run", "--", "/"], 126),
        (&["run", "--find-dkron", "--", "agent"], 127),
        (&["start"], 64),
    ];
    for (arguments, code) in cases {
        let output = command(arguments).output();
        assert_eq!(output.code, Some(code), "{arguments:?}: {}", output.stderr);
    }
    let misconfigured = command(&["run", "--", WRAPPER]).env("INITIAL_CLUSTER_SIZE", "three");
    assert_eq!(misconfigured.output().code, Some(78));
    for signal in FATAL_SIGNALS {
        let wrapper = start_with_blocked_child(&unshare, root.path());
        kill_process(host_pid(&wrapper), signal).expect("signal the wrapper");
        let output = wrapper.wait();
        assert_eq!(output.code, Some(128 + signal.as_raw()), "{signal:?}: {}", output.stderr);
    }
}

#[test]
fn reaps_orphans_and_forwards_signals() {
    let Some(unshare) = unshare_pid() else { return };
    let root = create_root();
    let wrapper = start_with_blocked_child(&unshare, root.path());
    let pid = host_pid(&wrapper);
    // Enter the PID namespace like `kubectl exec`, but keep the host's file system, which has a shell.
    let user_flags: &[&str] = if unshare.contains(&"--user") { &["--user", "--preserve-credentials"] } else { &[] };
    let orphans = orphan_count();
    let status = Command::new("nsenter")
        .args(user_flags)
        .args(["--pid", "--target", &pid.as_raw_nonzero().to_string(), "sh", "-c"])
        .arg(format!("i=0; while [ $i -lt {orphans} ]; do (: &); i=$((i+1)); done"))
        .status();
    assert!(status.expect("run nsenter").success());
    eventually("all orphans to be reaped", || children(pid).len() == 1);
    // Flood the wrapper with SIGURG. That signal is ignored by default, so the child survives when it is forwarded.
    for _ in 0..signal_count() {
        kill_process(pid, Signal::URG).expect("signal the wrapper");
    }
    kill_process(pid, Signal::TERM).expect("signal the wrapper");
    let output = wrapper.wait();
    assert_eq!(output.code, Some(143), "{}", output.stderr);
    let reaped = parse_reaped_count(&output.stderr);
    println!("{reaped} orphans reaped");
    assert_eq!(reaped, orphans);
}
