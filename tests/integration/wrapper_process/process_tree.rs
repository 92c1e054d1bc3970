//! Reads the process tree and the status of processes from `/proc`.

use std::fs;

use rustix::process::Pid;

pub struct Process {
    pub pid: Pid,
    /// The state from `/proc/PID/stat`, such as `S` (sleeping), `T` (stopped) or `Z` (zombie).
    pub state: char,
}

/// Lists the children of `parent`, including zombies.
pub fn children(parent: Pid) -> Vec<Process> {
    let entries = fs::read_dir("/proc").expect("list /proc").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter_map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The command name is in parentheses and may contain any character, so split at the last parenthesis.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?.chars().next()?;
        let parent_pid = fields.next()?.parse::<i32>().ok()?;
        (parent_pid == parent.as_raw_pid()).then_some(Process { pid: Pid::from_raw(pid)?, state })
    })
    .collect()
}

pub fn descendants(parent: Pid) -> Vec<Pid> {
    children(parent).into_iter().flat_map(|child| [vec![child.pid], descendants(child.pid)].concat()).collect()
}

/// Whether the process exists and is not a zombie.
pub fn is_running(pid: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid()));
    status.is_ok_and(|status| !status_field(&status, "State").starts_with('Z'))
}

/// Returns the value of one field from the contents of a `/proc/PID/status` file.
pub fn status_field<'a>(status: &'a str, name: &str) -> &'a str {
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no field {name} in:\n{status}")).trim()
}
