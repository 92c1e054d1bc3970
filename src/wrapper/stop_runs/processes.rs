//! Reads and signals the processes of this container, including those of other users.
//!
//! A [`Reading`] describes each process twice: as a [`Candidate`], with the facts from which `select` decides, and as a
//! [`Target`], which can be signalled.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::thread;

use rustix::process::{Gid, Pid, Signal, Uid, geteuid, getpid, kill_process};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};

use super::select::{Candidate, Origin, Pipes};
use crate::wrapper::process::proc_fs;
use crate::wrapper::process::table::ProcessId;

/// The bit that stands for SIGTERM in [`Status::handled_signals`].
const SIGTERM_BIT: u64 = 1 << (Signal::TERM.as_raw() - 1);

/// A process that can be signalled later, without hitting another one that has got its PID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    id: ProcessId,
    user: Uid,
    group: Gid,
}

impl Target {
    pub fn pid(self) -> i32 {
        self.id.pid.as_raw_pid()
    }

    pub fn is_running(self) -> bool {
        proc_fs::is_running(self.id)
    }

    /// Sends `signal`, unless the process has ended, which is no error.
    pub fn signal(self, signal: Signal) -> io::Result<()> {
        match self.as_its_user(|| self.is_running().then(|| kill_process(self.id.pid, signal))) {
            Some(Err(error)) if error != rustix::io::Errno::SRCH => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Runs `work` on a thread that has the user and group of this process, if that is needed and allowed.
    ///
    /// In a container, even root may not read the environment of another user's process. But dkron can only start a job
    /// as another user if it may become that user, and so may one thread of this program.
    fn as_its_user<T: Send>(self, work: impl FnOnce() -> T + Send) -> T {
        if self.user == geteuid() || !geteuid().is_root() {
            return work();
        }
        let switch_and_work = || {
            _ = set_thread_res_gid(self.group, self.group, self.group);
            _ = set_thread_res_uid(self.user, self.user, self.user);
            work()
        };
        thread::scope(|scope| scope.spawn(switch_and_work).join()).unwrap_or_else(|it| std::panic::resume_unwind(it))
    }
}

#[derive(Default)]
pub struct Reading {
    pub candidates: Vec<Candidate>,
    targets: Vec<Target>,
}

impl Reading {
    /// Reads every other process of this container. `booted_at` is the time of the node's boot in Unix nanoseconds.
    ///
    /// With `hostPID` or `shareProcessNamespace`, other containers are visible too. Their cgroups differ from this
    /// one's.
    pub fn new(booted_at: i64) -> io::Result<Self> {
        let own_cgroup = fs::read(proc_fs::path(getpid(), "cgroup"))?;
        let mut reading = Self::default();
        for pid in proc_fs::list_pids()?.filter(|pid| *pid != getpid()) {
            if proc_fs::read_file(pid, "cgroup").as_ref() != Some(&own_cgroup) {
                continue;
            }
            let Some((process, status)) = proc_fs::read_process(pid).zip(read_status(pid)) else {
                // The wrapper has no parent in its PID namespace. Only its pipes matter.
                reading.candidates.push(Candidate {
                    pid: pid.as_raw_pid(),
                    pipes: read_pipes(pid),
                    ..Candidate::default()
                });
                continue;
            };
            let target = Target { id: process.id, user: status.user, group: status.group };
            let (origin, pipes) = target.as_its_user(|| (read_origin(pid), read_pipes(pid)));
            let since_boot = i64::try_from(process.id.started_after_boot.as_nanos()).unwrap_or(i64::MAX);
            reading.targets.push(target);
            reading.candidates.push(Candidate {
                pid: pid.as_raw_pid(),
                parent: process.parent.as_raw_pid(),
                started_at: booted_at.saturating_add(since_boot),
                origin,
                pipes,
                handles_sigterm: status.handled_signals & SIGTERM_BIT != 0,
            });
        }
        Ok(reading)
    }

    pub fn targets(&self, pids: &BTreeSet<i32>) -> Vec<Target> {
        self.targets.iter().copied().filter(|target| pids.contains(&target.pid())).collect()
    }
}

struct Status {
    user: Uid,
    group: Gid,
    /// Bit n - 1 is set if signal n is blocked, ignored or caught.
    handled_signals: u64,
}

fn read_status(pid: Pid) -> Option<Status> {
    let status = proc_fs::read_file(pid, "status")?;
    let status = String::from_utf8_lossy(&status);
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    let mask = |name| u64::from_str_radix(field(name)?, 16).ok();
    Some(Status {
        user: Uid::from_raw(field("Uid:")?.parse().ok()?),
        group: Gid::from_raw(field("Gid:")?.parse().ok()?),
        handled_signals: mask("SigBlk:")? | mask("SigIgn:")? | mask("SigCgt:")?,
    })
}

/// The environment of a plugin that has started a job as another user is hidden, but its arguments are not.
fn read_origin(pid: Pid) -> Origin {
    let details = proc_fs::read_environment(pid);
    let is_shell_plugin = || {
        let arguments = proc_fs::read_list(pid, "cmdline").unwrap_or_default();
        match &arguments[..] {
            [_, subcommand] => subcommand == "shell",
            [program] => Path::new(program).ends_with("dkron-executor-shell"),
            _ => false,
        }
    };
    match details.job {
        Some(job) => Origin::Job(job),
        None if details.has_plugin_variable || is_shell_plugin() => Origin::Plugin,
        None => Origin::Unknown,
    }
}

fn read_pipes(pid: Pid) -> Pipes {
    let mut pipes = Pipes::default();
    for descriptor in fs::read_dir(proc_fs::path(pid, "fd")).into_iter().flatten().flatten() {
        let Some(inode) = proc_fs::inode(&descriptor.path(), "pipe:[") else { continue };
        // The link has the permissions with which the pipe was opened.
        let Ok(link) = descriptor.metadata() else { continue };
        let ends = if link.permissions().readonly() { &mut pipes.read } else { &mut pipes.written };
        ends.insert(inode);
    }
    pipes
}
