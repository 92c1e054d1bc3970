//! The wrapper as PID 1 of a PID namespace, as in a container.

use rustix::process::{Pid, Signal, kill_process};
use test_support::wait::{eventually, eventually_some};

use crate::namespaces::unshare_pid;
use crate::orphans::{orphan_count, orphan_script, parse_reaped_count, wait_for_orphan_script};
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
fn reaps_orphans_and_forwards_sigterm() {
    let Some(unshare) = unshare_pid() else { return };
    let wrapper = WrapperCommand::run_shell(&orphan_script(orphan_count())).prefix(&unshare).spawn();
    let pid = host_pid(&wrapper);
    wait_for_orphan_script(&wrapper);
    eventually("all orphans to be reaped", || children(pid).len() == 1);
    kill_process(pid, Signal::TERM).expect("signal the wrapper");
    let output = wrapper.wait();
    assert_eq!(output.code, Some(3), "{}", output.stderr);
    let reaped = parse_reaped_count(&output.stderr);
    println!("{reaped} orphans reaped as PID 1");
    assert_eq!(reaped, orphan_count());
}

#[test]
fn exits_with_the_child_even_if_orphans_are_still_running() {
    let Some(unshare) = unshare_pid() else { return };
    let output = WrapperCommand::run_shell("sleep 600 & exit 8").prefix(&unshare).output();
    assert_eq!(output.code, Some(8));
}

#[test]
fn child_is_killed_by_a_signal_that_it_does_not_handle() {
    // The kernel protects PID 1 from signals for which it has no handler. The wrapper's child is not PID 1, so such a
    // signal must still kill it.
    let Some(unshare) = unshare_pid() else { return };
    let wrapper = WrapperCommand::run(&["sleep", "600"]).prefix(&unshare).spawn();
    let pid = host_pid(&wrapper);
    eventually("the child to start", || !children(pid).is_empty());
    kill_process(pid, Signal::USR1).expect("signal the wrapper");
    assert_eq!(wrapper.wait().code, Some(128 + Signal::USR1.as_raw()));
}
