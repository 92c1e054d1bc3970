//! Runs a pod's dkron container as a PID namespace inside the pod's sandbox. PID 1 is the wrapper, or dkron itself in a
//! pod without the wrapper.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use test_support::namespaces::only_child;

use super::log::Log;
use super::sandbox::Sandbox;

/// What a container executes.
#[derive(Clone)]
pub struct ContainerSpec {
    pub argv: Vec<OsString>,
    /// The complete environment. Nothing is inherited from the test process.
    pub environment: Vec<(String, OsString)>,
}

/// A started container. Dropping it kills all of its processes.
pub struct Container {
    init: Pid,
    exit: Arc<Exit>,
}

pub struct Usage {
    /// The number of system calls that read.
    pub reads: u64,
    pub cpu: Duration,
}

/// Passes the exit status from the thread that waits for the container to other threads.
#[derive(Default)]
struct Exit {
    status: Mutex<Option<ExitStatus>>,
    exited: Condvar,
}

impl Container {
    /// Starts the container, and copies its stdout and stderr to `log`.
    pub fn start(sandbox: &Sandbox, spec: &ContainerSpec, log: &Log) -> Result<Self> {
        let (reader, writer) = std::io::pipe().context("creating the container's output pipe")?;
        let mut child = Command::new("nsenter")
            .args(["--target", &sandbox.pid().to_string(), "--net", "--uts", "--mount", "--"])
            // `--kill-child` kills the container's PID 1 when `unshare` dies, and all other processes in the container
            // die with that PID 1. The container also dies with the test program, which runs in its own PID namespace.
            .args(["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--"])
            .args(&spec.argv)
            .env_clear()
            .envs(spec.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(writer.try_clone().context("creating the container's output pipe")?)
            .stderr(writer)
            .spawn()
            .context("starting a container")?;
        log.follow(reader);
        let init = wait_for_init(&mut child)?;
        let exit: Arc<Exit> = Arc::default();
        let shared_exit = Arc::clone(&exit);
        thread::spawn(move || {
            let status = child.wait().unwrap_or_else(|_| ExitStatus::from_raw(-1));
            *shared_exit.status.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
            shared_exit.exited.notify_all();
        });
        Ok(Self { init, exit })
    }

    /// Sends a signal to the container's PID 1, unless that has already exited.
    pub fn signal(&self, signal: Signal) {
        if self.exit_status().is_none() {
            let _ = kill_process(self.init, signal);
        }
    }

    pub fn dkron(&self) -> Option<Pid> {
        find_dkron(self.init)
    }

    /// Sends a signal to the dkron that the wrapper started. Returns false if there is none.
    pub fn signal_dkron(&self, signal: Signal) -> bool {
        let found = find_dkron(self.init);
        found.is_some_and(|dkron| kill_process(dkron, signal).is_ok())
    }

    /// Sends SIGKILL to dkron's plugin processes. Returns false if there are none.
    pub fn kill_plugins(&self) -> bool {
        let Some(dkron) = find_dkron(self.init) else { return false };
        let plugins = children_of(dkron).into_iter().filter_map(|pid| Pid::from_raw(pid.parse().ok()?));
        plugins.filter(|plugin| kill_process(*plugin, Signal::KILL).is_ok()).count() > 0
    }

    /// What the container's PID 1 has used so far.
    pub fn init_usage(&self) -> Result<Usage> {
        let directory = format!("/proc/{}", self.init.as_raw_nonzero());
        let io = fs::read_to_string(format!("{directory}/io"))?;
        let reads = io.lines().find_map(|line| line.strip_prefix("syscr: ")).context("no count of reads")?.parse()?;
        let nanos_of = |task: fs::DirEntry| -> Option<u64> {
            fs::read_to_string(task.path().join("schedstat")).ok()?.split(' ').next()?.parse().ok()
        };
        let nanos = fs::read_dir(format!("{directory}/task"))?.flatten().filter_map(nanos_of).sum();
        Ok(Usage { reads, cpu: Duration::from_nanos(nanos) })
    }

    /// Returns `None` while the container is running.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        *self.exit.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the container to exit. Returns `None` on timeout.
    pub fn wait(&self, timeout: Duration) -> Option<ExitStatus> {
        let status = self.exit.status.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.exit.exited.wait_timeout_while(status, timeout, |status| status.is_none());
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        self.wait(Duration::from_secs(5));
    }
}

/// Waits for the container's PID 1 to start, and returns its PID on the host. `child` starts as `nsenter` and execs
/// `unshare`, so the container's PID 1 is the only child process of `child`.
fn wait_for_init(child: &mut Child) -> Result<Pid> {
    let started = Instant::now();
    loop {
        if let Some(init) = only_child(Pid::from_child(child)) {
            return Ok(init);
        }
        if let Some(status) = child.try_wait().context("checking whether the container has exited")? {
            bail!("the container exited during startup: {status}");
        }
        if started.elapsed() > Duration::from_secs(5) {
            let _ = child.kill();
            bail!("the container did not start within 5 s");
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// Finds the process that runs `dkron agent`, at or below `process`.
fn find_dkron(process: Pid) -> Option<Pid> {
    let cmdline = fs::read_to_string(format!("/proc/{}/cmdline", process.as_raw_nonzero())).unwrap_or_default();
    let mut argv = cmdline.split('\0');
    if argv.next().is_some_and(|program| program.ends_with("dkron")) && argv.next() == Some("agent") {
        return Some(process);
    }
    children_of(process).iter().find_map(|child| find_dkron(Pid::from_raw(child.parse().ok()?)?))
}

/// Lists the PIDs of the children of all threads of a process.
fn children_of(process: Pid) -> Vec<String> {
    let tasks = fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())).into_iter().flatten().flatten();
    let children = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
    children.flat_map(|list| list.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).collect()
}
