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
    let mut stopped = Vec::from_iter(parent.filter(|id| kill_process(id.pid, Signal::STOP).is_ok()));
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
    // Jobs come before their dkron, whose end lets the leader start their next run.
    let refused = stopped.iter().rev().filter(|id| kill_process(id.pid, Signal::KILL).is_err()).count();
    loop {
        stopped.retain(|id| proc_fs::is_running(*id));
        if stopped.len() <= refused || Instant::now() >= deadline + TIMEOUT {
            return stopped.is_empty();
        }
        sleep(POLL_INTERVAL);
    }
}
