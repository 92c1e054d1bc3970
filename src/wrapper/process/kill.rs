//! Kills processes together with their descendants, as the end of a container would.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use super::proc_fs;
use super::table::{Process, ProcessId, ProcessTable};

/// The main loop stands still during this time. A killed process normally ends within milliseconds.
const TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Kills each process that `is_root` selects, and its descendants. Also kills `parent`, but not its other children.
/// Returns whether all of them have ended.
pub fn trees(is_root: impl Fn(&ProcessTable, &Process) -> bool, parent: Option<ProcessId>) -> bool {
    let deadline = Instant::now() + TIMEOUT;
    // Stop all of them first. Otherwise one could start a child and die, and nothing would show whose child that is.
    let stopped = stop_trees(is_root, parent, deadline);
    let mut refused = 0;
    // Jobs come before their dkron, whose end lets the leader start their next run.
    for id in stopped.iter().rev() {
        if kill_process(id.pid, Signal::KILL).is_err() {
            refused += 1;
        }
    }
    wait_for_end(stopped, refused, deadline + TIMEOUT)
}

/// Sends SIGSTOP to `parent` and to the selected trees, until no new process appears in them. Returns those processes,
/// each after its parent.
fn stop_trees(
    is_root: impl Fn(&ProcessTable, &Process) -> bool,
    parent: Option<ProcessId>,
    deadline: Instant,
) -> Vec<ProcessId> {
    let mut stopped = Vec::new();
    if let Some(parent) = parent
        && kill_process(parent.pid, Signal::STOP).is_ok()
    {
        stopped.push(parent);
    }
    while Instant::now() < deadline {
        let Some(table) = proc_fs::read_table() else { break };
        let found: Vec<_> = table.trees(|it| is_root(&table, it)).filter(|id| !stopped.contains(id)).collect();
        if found.is_empty() {
            break;
        }
        for id in found {
            _ = kill_process(id.pid, Signal::STOP);
            stopped.push(id);
        }
    }
    stopped
}

/// Waits until no more processes are left than have `refused` SIGKILL, or until `deadline`. Returns whether none is
/// left.
fn wait_for_end(mut remaining: Vec<ProcessId>, refused: usize, deadline: Instant) -> bool {
    loop {
        remaining.retain(|id| proc_fs::is_running(*id));
        if remaining.len() <= refused || Instant::now() >= deadline {
            return remaining.is_empty();
        }
        sleep(POLL_INTERVAL);
    }
}
