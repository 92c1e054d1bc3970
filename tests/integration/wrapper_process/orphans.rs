//! The wrapper reaps orphans: processes that are re-parented to it because their own parent has exited.

use std::time::Duration;

use rustix::process::Signal;
use test_support::cases;
use test_support::wait::{eventually, wait_until_with};

use crate::process_tree::children;
use crate::test_pod::TestPod;
use crate::wrapper::{RunningWrapper, WrapperCommand};

const DEFAULT_ORPHAN_COUNT: u64 = 2000;

/// Returns how many orphans a test creates.
pub fn orphan_count() -> u32 {
    cases::count(DEFAULT_ORPHAN_COUNT).try_into().expect("a small number")
}

/// Returns a script that creates `count` orphans, prints `done`, and exits with code 3 on SIGTERM.
fn orphan_script(count: u32) -> String {
    format!(
        "trap 'exit 3' TERM
         i=0; while [ $i -lt {count} ]; do (: &); i=$((i+1)); done
         echo done; while :; do sleep 0.05; done"
    )
}

/// Waits until [`orphan_script`] has created all its orphans. A busy machine manages a few hundred per second.
fn wait_for_orphan_script(wrapper: &RunningWrapper) {
    let timeout = Duration::from_secs(20 + u64::from(orphan_count()) / 200);
    let is_done = || wrapper.read("stdout").contains("done");
    wait_until_with("the script to create all orphans", timeout, Duration::from_millis(10), || {
        Ok(is_done().then_some(()))
    })
    .expect("the wait ends");
}

/// Extracts the number of reaped orphans from the wrapper's log.
pub fn parse_reaped_count(log: &str) -> u32 {
    let parts = log.lines().find_map(|line| line.split_once("orphans reaped: "));
    parts.and_then(|(_, count)| count.parse().ok()).expect("the number of reaped orphans in the log")
}

#[test]
fn reaps_every_orphan_while_the_child_runs() {
    let wrapper = WrapperCommand::run_shell(&orphan_script(orphan_count())).spawn();
    wait_for_orphan_script(&wrapper);
    eventually("all orphans to be reaped", || children(wrapper.pid()).len() == 1);
    wrapper.signal(Signal::TERM);
    let output = wrapper.wait();
    assert_eq!(output.code, Some(3));
    let reaped = parse_reaped_count(&output.stderr);
    println!("{reaped} orphans reaped");
    assert_eq!(reaped, orphan_count());
}

#[test]
fn reaps_orphans_while_waiting_for_peers() {
    // Imitate an orphan left by `kubectl exec`. The shell starts `sleep`, which the wrapper inherits through `exec`.
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let wrapper = pod.wrapper_command(&[0, 1]).prefix(&["sh", "-c", "sleep 0.5 & exec \"$0\" \"$@\""]).spawn();
    wrapper.wait_for_text("stderr", "waiting for a leader");
    eventually("the orphan to be reaped", || children(wrapper.pid()).is_empty());
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.wait().code, Some(143));
}

#[test]
fn exits_with_the_child_even_if_orphans_are_still_running() {
    // The orphans outlast the wait for the wrapper's exit.
    let output = WrapperCommand::run_shell("sleep 60 & sleep 60 & exit 4").output();
    assert_eq!(output.code, Some(4));
}
