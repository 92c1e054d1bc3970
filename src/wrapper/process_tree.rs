//! Inspects the wrapper's descendants through `/proc`, to find dkron behind a shell, its jobs, and orphaned plugins.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, getpid};

use super::child;
use crate::common::dkron_args::AGENT_SUBCOMMAND;

/// The file names of dkron and of its plugins (`dkron-executor-…`, `dkron-processor-…`) all start with this.
const DKRON_PREFIX: &[u8] = b"dkron";

/// The subcommands with which dkron runs its built-in plugins.
const BUILT_IN_PLUGINS: [&[u8]; 2] = [b"shell", b"http"];

struct Process {
    pid: i32,
    parent_pid: i32,
    /// The command line. It has at least one element, which may be empty.
    argv: Vec<Vec<u8>>,
    /// The process has exited, but has not been reaped yet.
    is_zombie: bool,
}

impl Process {
    /// Returns `None` if the process cannot be read, for example because it has just been reaped.
    fn read(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The format is `PID (NAME) STATE PARENT …`. NAME may contain any character, so split from the right.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let is_zombie = fields.next()? == "Z";
        let parent_pid = fields.next()?.parse().ok()?;
        let cmdline = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let argv = cmdline.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect();
        Some(Self { pid, parent_pid, argv, is_zombie })
    }

    fn file_name(&self) -> &[u8] {
        self.argv[0].rsplit(|byte| *byte == b'/').next().unwrap_or_default()
    }

    fn is_dkron(&self) -> bool {
        self.file_name().starts_with(DKRON_PREFIX)
    }

    /// Whether this is `dkron agent`, the subcommand that runs both servers and agents.
    fn is_dkron_agent(&self) -> bool {
        self.is_dkron() && self.argv[1..].iter().any(|arg| arg == AGENT_SUBCOMMAND.as_bytes())
    }

    /// Whether this is a dkron plugin. Jobs do not match, since they are shells and the processes that those start.
    fn is_plugin(&self) -> bool {
        let is_external = self.file_name().get(DKRON_PREFIX.len()) == Some(&b'-');
        let is_built_in = self.argv.get(1).is_some_and(|arg| BUILT_IN_PLUGINS.contains(&arg.as_slice()));
        self.is_dkron() && (is_external || is_built_in)
    }
}

fn list_processes() -> Vec<Process> {
    let Ok(entries) = fs::read_dir(Path::new("/proc")) else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(Process::read).collect()
}

/// Finds the `dkron agent` process: `child` itself, or its nearest descendant if `child` is a shell or a script.
/// Returns `child` if there is no such process.
pub fn find_dkron(child: Pid) -> Pid {
    let processes = list_processes();
    // A breadth-first search. `level` holds the PIDs at the current depth.
    let mut level = vec![child.as_raw_pid()];
    while !level.is_empty() {
        let found = processes.iter().find(|process| level.contains(&process.pid) && process.is_dkron_agent());
        if let Some(pid) = found.and_then(|process| Pid::from_raw(process.pid)) {
            return pid;
        }
        level = processes
            .iter()
            .filter(|process| level.contains(&process.parent_pid) && !level.contains(&process.pid))
            .map(|process| process.pid)
            .collect();
    }
    child
}

/// Counts the live grandchildren of `dkron`. These are its jobs, because dkron starts only plugins, and plugins start
/// only jobs.
pub fn count_job_processes(dkron: Pid) -> usize {
    let processes = list_processes();
    let is_child_of_dkron =
        |pid: i32| processes.iter().any(|process| process.pid == pid && process.parent_pid == dkron.as_raw_pid());
    processes.iter().filter(|process| !process.is_zombie && is_child_of_dkron(process.parent_pid)).count()
}

pub fn executable_path(pid: Pid) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{}/exe", pid.as_raw_pid())).ok()
}

/// Kills the plugins that the wrapper has adopted because their dkron has exited.
pub fn kill_orphaned_plugins() {
    let own_pid = getpid().as_raw_pid();
    let processes = list_processes();
    let orphans = processes.iter().filter(|process| process.parent_pid == own_pid && process.is_plugin());
    for plugin in orphans.filter_map(|process| Pid::from_raw(process.pid)) {
        child::send_signal(plugin, Signal::KILL);
    }
}

/// Sends `signal` to dkron itself, even if `child` is a shell that started dkron.
pub fn signal_dkron(child: Option<Pid>, signal: Signal) {
    if let Some(child) = child {
        child::send_signal(find_dkron(child), signal);
    }
}
