//! Inspects the wrapper's descendants through `/proc`, to find dkron behind a shell, its jobs, and orphaned plugins.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::iter::successors;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, geteuid, getpid};

use super::child;
use crate::common::dkron_args::{AGENT_SUBCOMMAND, Environment};
use crate::wrapper::agent::PluginCount;

/// A program whose file name starts with this is taken for dkron even before it has started its plugins.
const DKRON_PREFIX: &[u8] = b"dkron";

/// dkron only loads external plugins whose file names start with one of these.
const PLUGIN_PREFIXES: [&[u8]; 2] = [b"dkron-executor-", b"dkron-processor-"];

/// The variable that dkron sets for its plugins. Jobs inherit it.
const PLUGIN_VARIABLE: &str = "DKRON_PLUGIN_MAGIC_COOKIE";

/// The subcommands with which dkron runs its built-in plugins.
const BUILT_IN_PLUGINS: [&[u8]; 2] = [b"shell", b"http"];

/// The variable in which dkron's shell plugin passes a job its name.
const JOB_NAME_VARIABLE: &str = "ENV_JOB_NAME";

/// The programs that pass every signal to their child, and exit when it does.
const INIT_PROGRAMS: [&[u8]; 4] = [b"tini", b"tini-static", b"dumb-init", b"catatonit"];

const SHELLS: [&[u8]; 4] = [b"sh", b"ash", b"bash", b"dash"];

/// The unit of the times in `/proc/PID/stat`. It is the same on all supported architectures.
const MILLIS_PER_TICK: u64 = 10;

struct Process {
    pid: i32,
    parent_pid: i32,
    /// The command line. It has at least one element, which may be empty.
    argv: Vec<Vec<u8>>,
    /// The process has exited, but has not been reaped yet.
    is_zombie: bool,
    threads: u32,
    started_after_boot: Duration,
    /// Whether its relatives show that it runs dkron's program, whatever that is named.
    is_known_as_dkron: bool,
}

impl Process {
    /// Returns `None` if the process cannot be read, for example because it has just been reaped.
    fn read(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The format is `PID (NAME) STATE PARENT …`. NAME may contain any character, so split from the right.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let is_zombie = fields.next()? == "Z";
        let parent_pid = fields.next()?.parse().ok()?;
        let threads = fields.nth(15)?.parse().ok()?;
        let start_ticks: u64 = fields.nth(1)?.parse().ok()?;
        let started_after_boot = Duration::from_millis(start_ticks.saturating_mul(MILLIS_PER_TICK));
        let cmdline = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let argv = cmdline.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect();
        Some(Self { pid, parent_pid, argv, is_zombie, threads, started_after_boot, is_known_as_dkron: false })
    }

    /// Reads a variable from the environment that the process was started with. That of another user is unreadable.
    fn variable(&self, name: &str) -> Option<String> {
        let environment = fs::read(format!("/proc/{}/environ", self.pid)).ok()?;
        let mut entries = environment.split(|byte| *byte == 0);
        let value = entries.find_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
        Some(String::from_utf8_lossy(value).into_owned())
    }

    fn file_name(&self) -> &[u8] {
        self.argv[0].rsplit(|byte| *byte == b'/').next().unwrap_or_default()
    }

    fn is_dkron(&self) -> bool {
        self.is_known_as_dkron || self.file_name().starts_with(DKRON_PREFIX)
    }

    /// Whether this is `dkron agent`, the subcommand that runs both servers and agents.
    fn is_dkron_agent(&self) -> bool {
        self.is_dkron() && self.has_agent_argument()
    }

    fn has_agent_argument(&self) -> bool {
        self.argv[1..].iter().any(|arg| arg == AGENT_SUBCOMMAND.as_bytes())
    }

    fn has_plugin_subcommand(&self) -> bool {
        self.argv.get(1).is_some_and(|arg| BUILT_IN_PLUGINS.contains(&arg.as_slice()))
    }

    /// Whether this is a dkron plugin. Jobs do not match, since they are shells and the processes that those start.
    fn is_plugin(&self) -> bool {
        let was_started_as_plugin =
            || self.variable(PLUGIN_VARIABLE).is_some() && self.variable(JOB_NAME_VARIABLE).is_none();
        PLUGIN_PREFIXES.iter().any(|prefix| self.file_name().starts_with(prefix))
            || (self.has_plugin_subcommand() && (self.is_dkron() || was_started_as_plugin()))
    }
}

fn list_processes() -> Vec<Process> {
    let Ok(entries) = fs::read_dir(Path::new("/proc")) else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut processes: Vec<_> = pids.filter_map(Process::read).collect();
    let mut known = BTreeSet::new();
    // The wrapper's own command line also ends in `agent`, and it adopts the plugins of a dkron that has exited.
    for parent in
        processes.iter().filter(|process| process.has_agent_argument() && process.pid != getpid().as_raw_pid())
    {
        // The environment of another user's process is unreadable, so a built-in plugin is also known by its name.
        let is_own_copy = |child: &Process| child.has_plugin_subcommand() && child.file_name() == parent.file_name();
        let children = processes.iter().filter(|child| child.parent_pid == parent.pid);
        known.extend(
            children
                .filter(|child| child.is_plugin() || is_own_copy(child))
                .flat_map(|plugin| [parent.pid, plugin.pid]),
        );
    }
    for process in &mut processes {
        process.is_known_as_dkron = known.contains(&process.pid);
    }
    processes
}

/// Finds the `dkron agent` process: `child` itself, or its nearest descendant if `child` is a shell or a script.
/// Returns `child` if there is no such process.
pub fn find_dkron(child: Pid) -> Pid {
    find_dkron_below(child, &list_processes()).unwrap_or(child)
}

/// Like [`find_dkron`], but also finds a dkron that the wrapper has adopted, and has no fallback.
pub fn locate_dkron(child: Pid) -> Option<Pid> {
    find_dkron_below(child, &list_processes()).or_else(|| Some(find_running_dkron()?.pid))
}

fn find_dkron_below(child: Pid, processes: &[Process]) -> Option<Pid> {
    // A breadth-first search. `level` holds the PIDs at the current depth.
    let mut level = vec![child.as_raw_pid()];
    while !level.is_empty() {
        if let Some(found) = processes.iter().find(|process| level.contains(&process.pid) && process.is_dkron_agent()) {
            return Pid::from_raw(found.pid);
        }
        level = processes
            .iter()
            .filter(|process| level.contains(&process.parent_pid) && !level.contains(&process.pid))
            .map(|process| process.pid)
            .collect();
    }
    None
}

pub fn is_running(pid: Pid) -> bool {
    Process::read(pid.as_raw_pid()).is_some_and(|process| !process.is_zombie)
}

/// Returns the process that receives a signal which is sent to `child`.
pub fn skip_init_programs(child: Pid) -> Pid {
    let is_init = |pid: &i32| Process::read(*pid).is_some_and(|process| INIT_PROGRAMS.contains(&process.file_name()));
    let oldest_child = |pid: &i32| {
        let parent = Some(*pid).filter(is_init)?;
        let children = list_processes().into_iter().filter(|process| process.parent_pid == parent);
        children.min_by_key(|process| (process.started_after_boot, process.pid)).map(|process| process.pid)
    };
    successors(Some(child.as_raw_pid()), oldest_child).last().and_then(Pid::from_raw).unwrap_or(child)
}

/// Whether the user's command is not dkron itself, and has a handler for `signal`.
pub fn command_handles(child: Pid, signal: Signal) -> bool {
    let command = skip_init_programs(child);
    let status = fs::read_to_string(format!("/proc/{}/status", command.as_raw_pid())).unwrap_or_default();
    let caught = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    caught.is_some_and(|mask| mask >> (signal.as_raw() - 1) & 1 == 1) && locate_dkron(child) != Some(command)
}

/// A `dkron agent` process, as `/proc` shows it.
pub struct RunningDkron {
    pub pid: Pid,
    pub argv: Vec<OsString>,
    /// `None` if it is unreadable, as it is for a process of another user.
    pub environment: Option<Environment>,
    pub working_dir: Option<PathBuf>,
    pub runs_as_wrapper_user: bool,
}

/// Finds a descendant of the wrapper that is certain to be `dkron agent`, and not the shim or a script.
pub fn find_running_dkron() -> Option<RunningDkron> {
    let processes = list_processes();
    // The shim has dkron's command line, but only one thread. A Go program has several from its first milliseconds.
    let mut candidates = processes.iter().filter(|process| process.threads > 1 && process.has_agent_argument());
    let dkron = candidates.find(|process| is_descendant(process, &processes) && process.is_dkron())?;

    let directory = PathBuf::from(format!("/proc/{}", dkron.pid));
    let mut argv: Vec<_> = dkron.argv.iter().cloned().map(OsString::from_vec).collect();
    // Every argument ends in a NUL byte, so splitting has left an empty element at the end.
    argv.pop();
    Some(RunningDkron {
        pid: Pid::from_raw(dkron.pid)?,
        argv,
        environment: fs::read(directory.join("environ")).ok().map(|entries| parse_environment(&entries)),
        working_dir: fs::read_link(directory.join("cwd")).ok(),
        runs_as_wrapper_user: fs::metadata(directory).is_ok_and(|metadata| metadata.uid() == geteuid().as_raw()),
    })
}

fn parse_environment(entries: &[u8]) -> Environment {
    let entries = entries.split(|byte| *byte == 0).filter_map(|entry| str::from_utf8(entry).ok()?.split_once('='));
    Environment::from_vars(entries.map(|(name, value)| (name.into(), value.into())))
}

/// Counts the live grandchildren of `dkron`. These are its jobs, because dkron starts only plugins, and plugins start
/// only jobs.
pub fn count_job_processes(dkron: Pid) -> usize {
    let processes = list_processes();
    let is_child_of_dkron =
        |pid: i32| processes.iter().any(|process| process.pid == pid && process.parent_pid == dkron.as_raw_pid());
    processes.iter().filter(|process| !process.is_zombie && is_child_of_dkron(process.parent_pid)).count()
}

/// Counts the plugins of the dkron that `child` is or has started. That dkron can be restarted if `child` exits with it,
/// because only shells and init programs lie between, and each has no other child.
pub fn count_plugins(child: Pid) -> PluginCount {
    let processes = list_processes();
    let dkron = find_dkron_below(child, &processes).unwrap_or(child).as_raw_pid();
    let only_child_of = |pid: &i32| {
        let name = processes.iter().find(|process| process.pid == *pid)?.file_name();
        let mut children = processes.iter().filter(|process| process.parent_pid == *pid);
        let only_child = children.next().filter(|_| children.next().is_none())?;
        (SHELLS.contains(&name) || INIT_PROGRAMS.contains(&name)).then_some(only_child.pid)
    };
    PluginCount {
        running: processes.iter().filter(|process| process.parent_pid == dkron && !process.is_zombie).count(),
        can_restart: successors(Some(child.as_raw_pid()), only_child_of).any(|pid| pid == dkron),
    }
}

/// A process that is not part of dkron itself, together with its descendants.
pub struct JobTree {
    /// The job that the process's environment names.
    pub job: Option<String>,
    pub started_after_boot: Duration,
    /// Whether the parent is not a dkron plugin.
    pub is_orphaned: bool,
}

/// Lists the wrapper's descendants that may be jobs: everything except dkron, its plugins and the script that starts it.
///
/// # Errors
/// Fails if `/proc` does not even list the wrapper.
pub fn list_job_trees() -> io::Result<Vec<JobTree>> {
    let processes = list_processes();
    let own_pid = getpid().as_raw_pid();
    let wrapper = processes.iter().find(|process| process.pid == own_pid).ok_or(io::ErrorKind::NotFound)?;
    let mut children = BTreeMap::<i32, Vec<&Process>>::new();
    for process in processes.iter().filter(|process| !process.is_zombie) {
        children.entry(process.parent_pid).or_default().push(process);
    }
    let mut trees = Vec::new();
    let mut parents = vec![wrapper];
    while let Some(parent) = parents.pop() {
        for process in children.remove(&parent.pid).unwrap_or_default() {
            let job = process.variable(JOB_NAME_VARIABLE);
            let is_plugin_child = parent.pid != own_pid && parent.is_plugin();
            if job.is_none() && !is_plugin_child && is_part_of_dkron(process, &children) {
                parents.push(process);
            } else {
                let started_after_boot = process.started_after_boot;
                trees.push(JobTree { job, started_after_boot, is_orphaned: !is_plugin_child });
            }
        }
    }
    Ok(trees)
}

/// Whether `process` is dkron, one of its plugins, or an ancestor of `dkron agent`.
fn is_part_of_dkron(process: &Process, children: &BTreeMap<i32, Vec<&Process>>) -> bool {
    let mut pending = vec![process];
    while let Some(next) = pending.pop() {
        if next.is_dkron_agent() {
            return true;
        }
        pending.extend(children.get(&next.pid).into_iter().flatten().filter(|child| child.pid != process.pid));
    }
    process.is_plugin() || process.is_dkron()
}

/// Reads a variable from the environment of the running dkron, which a start script may have changed.
pub fn dkron_variable(name: &str) -> Option<String> {
    let own_pid = getpid().as_raw_pid();
    // The wrapper's own command line also looks like `dkron… agent`.
    list_processes().iter().find(|process| process.pid != own_pid && process.is_dkron_agent())?.variable(name)
}

/// Returns the inodes of the sockets that dkron's plugins have open, as far as they can be read.
pub fn sockets_of_plugins() -> BTreeSet<u64> {
    let plugins = list_processes().into_iter().filter(Process::is_plugin);
    let descriptors = plugins.filter_map(|plugin| fs::read_dir(format!("/proc/{}/fd", plugin.pid)).ok()).flatten();
    let inode = |target: PathBuf| target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok();
    descriptors.flatten().filter_map(|descriptor| inode(fs::read_link(descriptor.path()).ok()?)).collect()
}

/// Sends SIGKILL to every descendant of the wrapper that it may signal, and returns how many were still running.
pub fn kill_descendants() -> usize {
    let processes = list_processes();
    let running = processes.iter().filter(|process| !process.is_zombie && is_descendant(process, &processes));
    let pids: Vec<_> =
        running.filter_map(|process| Pid::from_raw(process.pid)).filter(|pid| child::may_signal(*pid)).collect();
    for pid in &pids {
        child::send_signal(*pid, Signal::KILL);
    }
    pids.len()
}

/// Whether `process` is a descendant of the wrapper.
fn is_descendant(process: &Process, processes: &[Process]) -> bool {
    let parent_of = |pid: &i32| processes.iter().find(|process| process.pid == *pid).map(|found| found.parent_pid);
    let own_pid = getpid().as_raw_pid();
    std::iter::successors(Some(process.parent_pid), parent_of).take(processes.len()).any(|pid| pid == own_pid)
}

pub fn executable_path(pid: Pid) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{}/exe", pid.as_raw_pid())).ok()
}

/// Lists the plugins that the wrapper has adopted because their dkron has exited.
pub fn orphaned_plugins() -> Vec<Pid> {
    let own_pid = getpid().as_raw_pid();
    let processes = list_processes();
    let orphans = processes.iter().filter(|process| process.parent_pid == own_pid && process.is_plugin());
    orphans.filter_map(|process| Pid::from_raw(process.pid)).collect()
}

pub fn kill_orphaned_plugins() {
    for plugin in orphaned_plugins() {
        child::send_signal(plugin, Signal::KILL);
    }
}

/// Sends `signal` to dkron itself, even if `child` is a shell that started dkron.
pub fn signal_dkron(child: Option<Pid>, signal: Signal) {
    if let Some(child) = child {
        child::send_signal(find_dkron(child), signal);
    }
}

/// Sends `signal` to the user's command if that has a handler for it, as it would get it as PID 1, and otherwise to dkron.
pub fn forward_signal(child: Option<Pid>, signal: Signal) {
    match child {
        Some(command) if command_handles(command, signal) => child::send_signal(command, signal),
        _ => signal_dkron(child, signal),
    }
}
