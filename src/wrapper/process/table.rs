//! One reading of the wrapper's descendants, and the queries that tell dkron, its plugins, its jobs and a team's
//! application apart. Does no I/O.
//!
//! ```text
//! dkron-ha-init              the wrapper, which is not in the table
//! └─ sh start.sh             the container's command
//!    ├─ nginx                an application: anything else that the command runs
//!    └─ dkron agent          dkron, as a server or an agent
//!       └─ dkron shell       a plugin, which dkron starts once
//!          └─ sh -c backup   a job
//! ```
//!
//! A process is recognized by its arguments, its parent, and the variables that dkron and the wrapper set.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::Range;
use std::time::Duration;

use super::{Pid, Signal};
use crate::common::dkron_args::{AGENT_SUBCOMMAND, DKRON_BINARY};
use crate::wrapper::model::Restartable;

/// dkron only loads external plugins whose file names start with one of these.
const PLUGIN_PREFIXES: [&str; 2] = ["dkron-executor-", "dkron-processor-"];

/// The subcommands with which dkron runs its built-in plugins.
const BUILT_IN_PLUGINS: [&str; 2] = ["shell", "http"];

/// The programs that pass every signal to their child, and exit when it does.
const INIT_PROGRAMS: [&str; 4] = ["tini", "tini-static", "dumb-init", "catatonit"];

/// The other programs that do all their work in child processes.
const SHELLS: [&str; 10] = ["sh", "ash", "bash", "dash", "ksh", "zsh", "su", "sudo", "runuser", "flock"];

/// The programs that start a killed child again. Whether they do so after a clean exit depends on their configuration.
const SUPERVISORS: [&str; 3] = ["supervisord", "runsv", "s6-supervise"];

/// The program with which scripts show a log file. It is no application.
const LOG_VIEWER: &str = "tail";

/// The programs with which scripts wait for dkron's API.
const WAITING_PROGRAMS: [&str; 4] = ["sleep", "wget", "curl", "nc"];

/// Identifies a process, even after its PID has been reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessId {
    pub pid: Pid,
    pub started_after_boot: Duration,
}

/// A process that is known to be dkron. Only a [`ProcessTable`] can create one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DkronPid(ProcessId);

impl DkronPid {
    pub fn id(self) -> ProcessId {
        self.0
    }
}

/// A process that has not exited.
#[derive(Clone, Debug)]
pub struct Process {
    pub id: ProcessId,
    pub parent: Pid,
    /// The kernel's name for the process. For a script, that is the script's name, and not its interpreter's.
    pub name: String,
    pub threads: u32,
    /// Bit n - 1 is set if the process has a handler for signal n.
    pub caught_signals: u64,
    pub details: Details,
}

/// Of another user's process, only `argv` is readable. Of a job, only the variables are read, because there may be
/// hundreds.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// Empty while the process is exiting.
    pub argv: Vec<String>,
    /// Whether it has the variable that dkron sets for its plugins. Jobs inherit that.
    pub has_plugin_variable: bool,
    /// Whether it has the variable that the wrapper sets for a start script.
    pub has_script_variable: bool,
    /// The job that its environment names.
    pub job: Option<String>,
    /// The inode of the pipe on its standard input.
    pub input_pipe: Option<u64>,
    /// The inodes of the pipes on its standard output and standard error.
    pub output_pipes: [Option<u64>; 2],
}

impl Details {
    pub fn is_job(&self) -> bool {
        self.has_plugin_variable && self.job.is_some()
    }
}

impl Process {
    /// `busybox httpd` is the program `httpd`.
    fn program(&self) -> &str {
        let mut names = self.details.argv.iter().filter_map(|path| path.rsplit('/').next());
        names.find(|name| *name != "busybox").unwrap_or_default()
    }

    pub fn is_supervisor(&self) -> bool {
        SUPERVISORS.contains(&self.name.as_str())
    }

    /// Whether this reads dkron's log from a pipe, as `tee` does. It ends by itself, after passing on dkron's last
    /// lines.
    pub fn is_log_filter(&self) -> bool {
        self.details.input_pipe.is_some() && self.details.has_script_variable && !self.details.has_plugin_variable
    }

    fn has_dkrons_name(&self) -> bool {
        self.program().starts_with(DKRON_BINARY)
    }

    fn catches(&self, signal: Signal) -> bool {
        let bit = 1 << (signal.as_raw() - 1);
        self.caught_signals & bit != 0
    }

    fn has_agent_argument(&self) -> bool {
        self.details.argv.iter().skip(1).any(|arg| arg == AGENT_SUBCOMMAND)
    }
}

/// A process that is not part of dkron itself, together with its descendants.
#[derive(Debug, PartialEq, Eq)]
pub struct JobTree {
    /// The job that the process's environment names.
    pub job: Option<String>,
    pub started_after_boot: Duration,
    /// Whether the parent is not a dkron plugin.
    pub is_orphaned: bool,
}

#[derive(Debug)]
pub struct ProcessTable {
    wrapper: Pid,
    /// The wrapper's descendants. Each comes after its parent.
    processes: Vec<Process>,
}

impl ProcessTable {
    /// Keeps the descendants of `wrapper`, and calls `complete` to read the details of each. The descendants of a job
    /// get that job's details instead.
    pub fn new(wrapper: Pid, all: impl Iterator<Item = Process>, complete: fn(Process) -> Process) -> Self {
        let mut by_parent = BTreeMap::<i32, Vec<Process>>::new();
        all.for_each(|process| by_parent.entry(process.parent.as_raw_pid()).or_default().push(process));
        let mut children_of = |parent: Pid| by_parent.remove(&parent.as_raw_pid()).unwrap_or_default().into_iter();
        let mut processes: Vec<_> = children_of(wrapper).map(complete).collect();
        // Walk the tree breadth first, with `processes` as the queue.
        let mut next = 0;
        while let Some(parent) = processes.get(next) {
            let job = parent.details.is_job().then(|| parent.details.clone());
            processes.extend(children_of(parent.id.pid).map(|child| match job.clone() {
                Some(details) => Process { details, ..child },
                None => complete(child),
            }));
            next += 1;
        }
        Self { wrapper, processes }
    }

    /// Leaves out the processes with which a script that has only just started dkron waits for it.
    pub fn without_waiting(mut self) -> Self {
        self.processes.retain(|process| !WAITING_PROGRAMS.contains(&process.program()));
        self
    }

    pub fn all(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter()
    }

    pub fn children(&self, parent: Pid) -> impl Iterator<Item = &Process> {
        self.all().filter(move |process| process.parent == parent)
    }

    fn get(&self, pid: Pid) -> Option<&Process> {
        self.all().find(|process| process.id.pid == pid)
    }

    /// The process itself, and then its ancestors below the wrapper.
    fn lineage(&self, pid: Pid) -> impl Iterator<Item = &Process> {
        successors(self.get(pid), |process| self.get(process.parent))
    }

    /// The processes that `is_root` selects, and their descendants. Each comes after its parent.
    pub fn trees(&self, is_root: impl Fn(&Process) -> bool) -> impl Iterator<Item = ProcessId> {
        let mut member_pids = BTreeSet::new();
        let mut members = Vec::new();
        for process in self.all() {
            let is_member = member_pids.contains(&process.parent.as_raw_pid()) || is_root(process);
            if is_member && member_pids.insert(process.id.pid.as_raw_pid()) {
                members.push(process.id);
            }
        }
        members.into_iter()
    }

    /// The name of the plugin that `process` is, such as `http` or `dkron-executor-kafka`.
    pub fn plugin_name<'a>(&self, process: &'a Process) -> Option<&'a str> {
        if PLUGIN_PREFIXES.iter().any(|prefix| process.program().starts_with(prefix)) {
            return Some(process.program());
        }
        let Details { argv, has_plugin_variable, job, .. } = &process.details;
        let subcommand = argv.get(1).map(String::as_str).filter(|arg| BUILT_IN_PLUGINS.contains(arg))?;
        let is_copy_of = |parent: &Process| parent.has_agent_argument() && parent.program() == process.program();
        let is_plugin = process.has_dkrons_name()
            || (*has_plugin_variable && job.is_none())
            || self.get(process.parent).is_some_and(is_copy_of);
        is_plugin.then_some(subcommand)
    }

    pub fn is_plugin(&self, process: &Process) -> bool {
        self.plugin_name(process).is_some()
    }

    /// Whether this is `dkron agent`, which runs both servers and agents. Under another name, its plugins show that.
    fn is_dkron_agent(&self, process: &Process) -> bool {
        process.has_agent_argument()
            && (process.has_dkrons_name() || self.children(process.id.pid).any(|child| self.is_plugin(child)))
    }

    /// Lists each running `dkron agent`, even a detached one, that is neither the shim nor a job.
    pub fn dkrons(&self) -> impl Iterator<Item = DkronPid> {
        // The shim has dkron's command line, but only one thread. A Go program has several from its first milliseconds.
        let candidates = self.all().filter(|process| process.threads > 1 && !process.details.has_plugin_variable);
        candidates.filter(|process| self.is_dkron_agent(process)).map(|process| DkronPid(process.id))
    }

    /// The first of them to have started.
    pub fn find_dkron(&self) -> Option<DkronPid> {
        self.dkrons().min_by_key(|DkronPid(id)| (id.started_after_boot, id.pid.as_raw_pid()))
    }

    /// Finds the dkron that the wrapper or the shim has executed as the process `pid`. An image's `dkron` can be a
    /// script, which counts as dkron until it has started the real one.
    pub fn find_executed(&self, pid: Pid) -> Option<DkronPid> {
        let process = self.get(pid)?;
        let is_script = !process.details.argv.is_empty() && !self.is_dkron_agent(process);
        let is_below = |DkronPid(id): &DkronPid| is_script && self.lineage(id.pid).any(|it| it.id.pid == pid);
        self.dkrons().find(is_below).or(Some(DkronPid(process.id)))
    }

    /// Finds a dkron from an earlier reading, unless it has exited.
    pub fn find_again(&self, DkronPid(id): DkronPid) -> Option<DkronPid> {
        self.get(id.pid).filter(|process| process.id == id).and_then(|_| self.find_executed(id.pid))
    }

    /// Whether this is one of the plugins of that dkron, or will be one in a moment. Any other child is an application.
    pub fn is_plugin_of(&self, DkronPid(id): DkronPid, process: &Process) -> bool {
        let is_fork = || self.get(id.pid).is_some_and(|dkron| dkron.details.argv == process.details.argv);
        process.parent == id.pid && (self.is_plugin(process) || is_fork())
    }

    /// The grandchildren of dkron. That includes the jobs of a plugin that is not recognized as one.
    pub fn jobs(&self, DkronPid(id): DkronPid) -> impl Iterator<Item = &Process> {
        self.children(id.pid).flat_map(|plugin| self.children(plugin.id.pid))
    }

    /// The plugins that the wrapper has adopted because their dkron has exited.
    pub fn orphaned_plugins(&self) -> impl Iterator<Item = ProcessId> {
        self.children(self.wrapper).filter(|process| self.is_plugin(process)).map(|process| process.id)
    }

    /// The process that receives a signal which is sent to `command`. An init program passes it to its oldest child.
    pub fn signal_receiver(&self, command: Pid) -> Option<&Process> {
        let forwards_to = |process: &&Process| {
            let children = self.children(process.id.pid).filter(|_| INIT_PROGRAMS.contains(&process.program()));
            children.min_by_key(|child| child.id.started_after_boot)
        };
        successors(self.get(command), forwards_to).last()
    }

    /// Whether the process that receives the signals of `command` catches `signal`.
    pub fn has_handler(&self, command: Pid, signal: Signal) -> bool {
        self.signal_receiver(command).is_some_and(|process| process.catches(signal))
    }

    /// Whether dkron writes only to the pipes that `command` writes to.
    pub fn has_output_of(&self, dkron: DkronPid, command: Pid) -> bool {
        let (Some(dkron), Some(command)) = (self.get(dkron.id().pid), self.get(command)) else { return false };
        dkron.details.output_pipes.iter().all(|pipe| pipe.is_some() && command.details.output_pipes.contains(pipe))
    }

    /// Whether the command would end with dkron, or start it again, without disturbing an application. `setup` is the
    /// time from the command's start to that of its first dkron.
    pub fn restartable(&self, command: Pid, DkronPid(id): DkronPid, setup: &Range<Duration>) -> Restartable {
        let lineage: Vec<_> = self.lineage(id.pid).collect();
        let Some((_, ancestors)) = lineage.split_first() else { return Restartable::No };
        let own = self.with_log_filters(lineage.clone());
        let mut others = self.all().filter(|process| !is_in(&own, process.id.pid) && process.program() != LOG_VIEWER);
        let has_application = others.any(|it| is_in(ancestors, it.parent) || self.is_from_command(it, setup));
        let only_waits = |it: &&Process| {
            SHELLS.contains(&it.program()) || INIT_PROGRAMS.contains(&it.program()) || it.is_supervisor()
        };
        if is_in(&lineage, command) && ancestors.iter().all(only_waits) && !has_application {
            Restartable::Yes
        } else if ancestors.first().is_some_and(|parent| parent.is_supervisor()) {
            Restartable::IfKilled
        } else {
            Restartable::No
        }
    }

    /// Adds the processes that read the output of `writers` from a pipe, and those that read theirs in turn. Such a
    /// filter, as in `dkron agent | tee log`, ends when dkron does.
    fn with_log_filters<'a>(&'a self, mut writers: Vec<&'a Process>) -> Vec<&'a Process> {
        loop {
            let is_written = |pipe| writers.iter().any(|writer| writer.details.output_pipes.contains(&Some(pipe)));
            let is_new_filter =
                |it: &&Process| !is_in(&writers, it.id.pid) && it.details.input_pipe.is_some_and(is_written);
            let Some(filter) = self.all().find(is_new_filter) else { return writers };
            writers.push(filter);
        }
    }

    /// Whether a script may be waiting for `tail`, which never ends by itself.
    pub fn has_log_viewer(&self) -> bool {
        self.all().any(|process| process.program() == LOG_VIEWER && !process.details.has_plugin_variable)
    }

    /// Whether a command that has exited has left something running that it would start a second time.
    pub fn has_leftovers(&self, setup: &Range<Duration>) -> bool {
        let is_application = |it: &Process| self.is_from_command(it, setup) && it.details.input_pipe.is_none();
        self.find_dkron().is_some() || self.all().any(is_application)
    }

    /// Whether the command has started this process. Its parent does not show that, because a daemon
    /// detaches itself, and `app & exec dkron` makes the application a child of dkron. Its environment may be
    /// unreadable or cleared, so a start before dkron counts too, and so does any daemon beside a script.
    fn is_from_command(&self, process: &Process, setup: &Range<Duration>) -> bool {
        // dkron's own programs are no application, and an exiting process has no name.
        let is_daemon = process.parent == self.wrapper && !process.program().is_empty() && !process.has_dkrons_name();
        let may_be_from_script = setup.contains(&process.id.started_after_boot) || (is_daemon && !setup.is_empty());
        (process.details.has_script_variable || may_be_from_script)
            && !process.details.has_plugin_variable
            && !self.is_plugin(process)
    }

    /// Lists the processes that may be jobs: everything except dkron, its plugins and the script that starts it.
    pub fn job_trees(&self) -> Vec<JobTree> {
        let agents = self.all().filter(|process| self.is_dkron_agent(process));
        let above_dkron: Vec<_> = agents.flat_map(|agent| self.lineage(agent.id.pid)).map(|it| it.id).collect();
        // Descend through dkron's own processes. Any other process, and every child of a plugin, begins a tree.
        let (mut trees, mut parents) = (Vec::new(), vec![self.wrapper]);
        while let Some(parent) = parents.pop() {
            let is_orphaned = !self.get(parent).is_some_and(|parent| self.is_plugin(parent));
            for process in self.children(parent) {
                let job = process.details.job.clone();
                let is_part_of_dkron =
                    above_dkron.contains(&process.id) || self.is_plugin(process) || process.has_dkrons_name();
                if job.is_none() && is_orphaned && is_part_of_dkron {
                    parents.push(process.id.pid);
                } else {
                    trees.push(JobTree { job, started_after_boot: process.id.started_after_boot, is_orphaned });
                }
            }
        }
        trees
    }
}

fn is_in(processes: &[&Process], pid: Pid) -> bool {
    processes.iter().any(|process| process.id.pid == pid)
}

#[cfg(test)]
pub(super) mod tests;
