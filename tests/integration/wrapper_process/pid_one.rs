//! The wrapper as PID 1 of a PID namespace, as in a container.

use rustix::process::Pid;
use test_support::wait::eventually_some;

use crate::namespaces::unshare_pid;
use crate::process_tree::children;
use crate::wrapper::{RunningWrapper, WrapperCommand};

/// Returns the PID that the wrapper has outside its namespace. The wrapper is the only child of `unshare`.
pub fn host_pid(wrapper: &RunningWrapper) -> Pid {
    eventually_some("unshare to start the wrapper", || children(wrapper.pid()).first().map(|child| child.pid))
}

#[test]
fn exits_with_the_childs_exit_code() {
    let Some(unshare) = unshare_pid() else { return };
    for (script, code) in [("echo parent $PPID; exit 42", 42), ("kill -KILL $$", 137), ("exit 0", 0)] {
        let output = WrapperCommand::run_shell(script).prefix(&unshare).output();
        assert_eq!(output.code, Some(code), "{script}: {}", output.stderr);
        if code == 42 {
            assert_eq!(output.stdout, "parent 1\n", "the wrapper must be PID 1");
        }
    }
}

#[test]
fn exits_with_the_child_even_if_orphans_are_still_running() {
    let Some(unshare) = unshare_pid() else { return };
    let output = WrapperCommand::run_shell("sleep 600 & exit 8").prefix(&unshare).output();
    assert_eq!(output.code, Some(8));
}
