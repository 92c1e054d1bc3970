//! What the wrapper's child inherits: signal masks, working directory, variables, streams and process group.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use crate::namespaces::can_run_with;
use crate::process_tree::status_field;
use crate::wrapper::WrapperCommand;

/// The bits of signals 32 to 34, which the tests ignore when they check a signal mask. C libraries reserve these
/// signals for themselves. glibc uses two of them, and sets those two to "ignored" in the children that it spawns.
const LIBC_SIGNALS_MASK: u64 = 0b111 << 31;

/// A command prefix that blocks and ignores some signals, as a container runtime might. It needs GNU coreutils.
const MASK_SIGNALS: [&str; 3] = ["env", "--block-signal=TERM,USR1,CHLD", "--ignore-signal=HUP,USR2,PIPE,CHLD"];

/// Asserts that the contents of a `/proc/PID/status` file show no blocked, ignored or caught signal.
fn assert_default_signal_handling(status: &str) {
    for name in ["SigBlk", "SigIgn", "SigCgt"] {
        let mask = u64::from_str_radix(status_field(status, name), 16).expect("a hexadecimal signal mask");
        assert_eq!(mask & !LIBC_SIGNALS_MASK, 0, "{name}: {mask:x}");
    }
}

fn can_mask_signals() -> bool {
    let is_supported = can_run_with(&MASK_SIGNALS);
    if !is_supported {
        test_support::skip::report("this machine's `env` cannot block signals");
    }
    is_supported
}

#[test]
fn child_starts_with_no_blocked_ignored_or_caught_signal() {
    assert_default_signal_handling(&WrapperCommand::run(&["cat", "/proc/self/status"]).output().stdout);
}

#[test]
fn clears_inherited_signal_masks_for_the_child() {
    if can_mask_signals() {
        let output = WrapperCommand::run(&["cat", "/proc/self/status"]).prefix(&MASK_SIGNALS).output();
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        assert_default_signal_handling(&output.stdout);
    }
}

#[test]
fn forwards_sigterm_even_if_the_runtime_blocked_it() {
    if can_mask_signals() {
        let script = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.02; done";
        let wrapper = WrapperCommand::run_shell(script).prefix(&MASK_SIGNALS).spawn();
        wrapper.wait_for_text("stdout", "ready");
        wrapper.signal(Signal::TERM);
        assert_eq!(wrapper.wait().code, Some(7));
    }
}

#[test]
fn child_inherits_directory_variables_streams_and_process_group() {
    // Field 5 of `/proc/PID/stat` is the process group.
    let script = "cat; pwd; echo $GREETING >&2; cut -d' ' -f5 /proc/$$/stat /proc/$PPID/stat";
    let wrapper = WrapperCommand::run_shell(script).env("GREETING", "hello").stdin("from stdin\n").spawn();
    let directory = fs::canonicalize(wrapper.path("")).expect("resolve the working directory");
    let output = wrapper.wait();
    let lines: Vec<_> = output.stdout.lines().collect();
    assert_eq!(lines[..2], ["from stdin", directory.to_str().expect("a UTF-8 path")]);
    assert!(output.stderr.contains("hello"));
    // The child must stay in the wrapper's process group, because in a separate one it could not read from the
    // terminal.
    assert_eq!(lines[2], lines[3], "the child must be in the wrapper's process group");
}

#[test]
fn keeps_the_program_name_and_executes_the_file_in_place() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let dkron = directory.path().join("dkron");
    // Use a copy of the shell as the fake `dkron` executable. A copy of `ls` or `cat` would not do, because it may be a
    // multi-call binary, which fails under another name. `cp` makes the copy, to avoid the "Text file busy" error that
    // `wrapper::write_executable` describes.
    let shell = fs::canonicalize("/bin/sh").expect("resolve /bin/sh");
    assert!(Command::new("cp").arg(shell).arg(&dkron).status().expect("run cp").success());
    let search_path = format!("{}:/usr/bin:/bin", directory.path().display());
    let command = WrapperCommand::run(&["dkron", "-c", "echo $0; readlink /proc/$$/exe"]);
    let output = command.env("PATH", search_path).output();
    assert_eq!(output.stdout, format!("dkron\n{}\n", dkron.display()));
}

#[test]
fn hides_service_link_variables_that_dkron_would_read() {
    let output = WrapperCommand::run(&["env"])
        .env("DKRON_RPC_PORT", "tcp://10.0.0.9:80")
        .env("DKRON_RPC_SERVICE_HOST", "10.0.0.9")
        .env("X_PORT", "tcp://1:2")
        .output();
    assert!(!output.stdout.contains("DKRON_RPC_PORT"), "{}", output.stdout);
    assert!(output.stdout.contains("DKRON_RPC_SERVICE_HOST=10.0.0.9"), "{}", output.stdout);
    assert!(output.stdout.contains("X_PORT=tcp://1:2"), "{}", output.stdout);
    assert!(output.stderr.contains("DKRON_RPC_PORT"), "{}", output.stderr);
}
