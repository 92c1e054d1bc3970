//! The executor plugins, which run as child processes of the node.
//!
//! `dkron shell` runs every job, including HTTP jobs. It reads requests from stdin and writes results to stdout, one
//! line of JSON each. `dkron http` does nothing, and only exists because real dkron has such a process. As with real
//! dkron, the plugins and their commands keep running if the node is killed.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, ExitCode, ExitStatus, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::job::Job;
use super::plugin_socket::{self, PluginSocket};
use crate::settings;
use crate::sync::lock;
use crate::version::MajorVersion;

/// The environment variable from which a plugin knows that dkron started it.
const COOKIE_VARIABLE: &str = "DKRON_PLUGIN_MAGIC_COOKIE";

/// The environment variable with the path on which a plugin listens.
const SOCKET_VARIABLE: &str = "FAKE_PLUGIN_SOCKET";

const PLUGIN_NAMES: [&str; 2] = ["shell", "http"];

/// Whether `subcommand` starts a plugin.
///
/// dkron 3 has no such subcommands, because it ships its plugins as separate programs. When the fake imitates dkron 3,
/// it therefore only accepts them in a process that the fake itself started as a plugin.
pub fn is_plugin_subcommand(subcommand: &str) -> bool {
    let has_plugin_subcommands =
        MajorVersion::from_environment() == MajorVersion::V4 || std::env::var_os(COOKIE_VARIABLE).is_some();
    has_plugin_subcommands && PLUGIN_NAMES.contains(&subcommand)
}

#[derive(Serialize, Deserialize)]
struct PluginRequest {
    id: u64,
    job: Job,
}

#[derive(Serialize, Deserialize)]
struct PluginResponse {
    request_id: u64,
    result: JobResult,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct JobResult {
    pub success: bool,
    pub output: String,
}

impl JobResult {
    /// A failed run whose only output is the error message.
    pub fn failure(error: &str) -> Self {
        Self { success: false, output: format!("{error}\n") }
    }
}

/// For each job run that the shell plugin has not finished, the channel on which to deliver its result, by request ID.
type PendingResults = Mutex<BTreeMap<u64, Sender<JobResult>>>;

/// The node's handle to its plugin processes.
pub struct Plugins {
    children: Mutex<Vec<Child>>,
    socket_paths: [PathBuf; 2],
    shell_stdin: Mutex<ChildStdin>,
    pending: Arc<PendingResults>,
}

impl Plugins {
    /// Starts the plugin processes.
    ///
    /// # Errors
    /// Fails if a plugin process cannot be started.
    pub fn start() -> io::Result<Self> {
        let mut children = Vec::new();
        let socket_paths = PLUGIN_NAMES.map(|_| plugin_socket::random_path());
        for (name, socket_path) in PLUGIN_NAMES.iter().zip(&socket_paths) {
            let child = Command::new("/proc/self/exe")
                .arg0(invoked_path())
                .arg(name)
                .env(COOKIE_VARIABLE, "1")
                .env(SOCKET_VARIABLE, socket_path)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()?;
            children.push(child);
        }
        let shell = &mut children[0];
        let shell_stdin = shell.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let shell_stdout = shell.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let pending: Arc<PendingResults> = Arc::default();
        let reader_pending = Arc::clone(&pending);
        thread::spawn(move || {
            for line in BufReader::new(shell_stdout).lines().map_while(Result::ok) {
                let Ok(response) = serde_json::from_str::<PluginResponse>(&line) else { continue };
                if let Some(sender) = lock(&reader_pending).remove(&response.request_id) {
                    let _ = sender.send(response.result);
                }
            }
            // The plugin has exited. Dropping the senders wakes the threads that still wait for a result.
            lock(&reader_pending).clear();
        });
        Ok(Self { children: Mutex::new(children), socket_paths, shell_stdin: Mutex::new(shell_stdin), pending })
    }

    /// Sends a job to the shell plugin. The returned channel delivers the result, or closes if the plugin has exited.
    pub fn execute(&self, job: &Job) -> Receiver<JobResult> {
        let (sender, receiver) = channel();
        let id = fastrand::u64(..);
        lock(&self.pending).insert(id, sender);
        let line = serde_json::to_string(&PluginRequest { id, job: job.clone() }).unwrap_or_default();
        if writeln!(lock(&self.shell_stdin), "{line}").is_err() {
            lock(&self.pending).remove(&id);
        }
        receiver
    }

    /// The names of the plugins whose process has ended.
    pub fn exited(&self) -> Vec<&'static str> {
        let mut children = lock(&self.children);
        let states = children.iter_mut().map(Child::try_wait).zip(PLUGIN_NAMES);
        states.filter(|(state, _)| !matches!(state, Ok(None))).map(|(_, name)| name).collect()
    }

    /// Kills the plugins, and removes their sockets. Commands that they have started keep running.
    pub fn stop(&self) {
        for child in lock(&self.children).iter_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        for path in &self.socket_paths {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// The path by which this program was invoked. The test program only acts as the fake when it is named `dkron`, so the
/// plugins need the same `argv[0]`.
fn invoked_path() -> PathBuf {
    let argv0 = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    std::path::absolute(&argv0).ok().filter(|path| path.exists()).unwrap_or(argv0)
}

/// Runs a plugin process: `dkron shell` or `dkron http`.
pub fn run() -> ExitCode {
    if std::env::var_os(COOKIE_VARIABLE).is_none() {
        eprintln!(
            "This binary is a plugin. These are not meant to be executed directly.\n\
             Please execute the program that consumes these plugins, which will\n\
             load any plugins automatically"
        );
        return ExitCode::FAILURE;
    }
    // Ignore SIGINT, by installing a handler that sets an unused flag.
    let _ = signal_hook::flag::register(signal_hook::consts::SIGINT, Arc::new(AtomicBool::new(false)));
    let _socket = std::env::var_os(SOCKET_VARIABLE).and_then(|path| PluginSocket::open(path.into()));
    for line in io::stdin().lines().map_while(Result::ok) {
        let Ok(request) = serde_json::from_str::<PluginRequest>(&line) else { continue };
        thread::spawn(move || {
            let job = &request.job;
            let result = if job.executor == "http" { run_http_job(job) } else { run_shell_job(job) };
            let line = serde_json::to_string(&PluginResponse { request_id: request.id, result }).unwrap_or_default();
            let _ = writeln!(io::stdout().lock(), "{line}");
        });
    }
    // Stdin has closed, so the node has exited without stopping this plugin. Keep running, because a real plugin would
    // not notice that exit.
    loop {
        thread::park();
    }
}

/// Runs an HTTP job. Its output is the response body.
fn run_http_job(job: &Job) -> JobResult {
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    match agent.get(job.executor_option("url")).call().and_then(|response| response.into_body().read_to_string()) {
        Ok(body) => JobResult { success: true, output: body },
        Err(error) => JobResult::failure(&error.to_string()),
    }
}

/// Runs a shell job. Its output is the error message if it failed, followed by its stdout and then its stderr.
fn run_shell_job(job: &Job) -> JobResult {
    let command_line = job.executor_option("command");
    let argv: Vec<&str> = if job.executor_option("shell") == "true" {
        vec!["/bin/sh", "-c", command_line]
    } else {
        command_line.split_whitespace().collect()
    };
    let Some((program, args)) = argv.split_first() else { return JobResult::failure("No command found") };
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.envs(job.executor_option("env").split(',').filter_map(|pair| pair.split_once('=')));
    command.env("ENV_JOB_NAME", &job.name).env_remove(SOCKET_VARIABLE);
    if !job.executor_option("cwd").is_empty() {
        command.current_dir(job.executor_option("cwd"));
    }
    if !job.executor_option("su").is_empty() {
        let Some(id) = find_user(job.executor_option("su")) else { return JobResult::failure("user: unknown user") };
        command.uid(id).gid(id);
    }
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => return JobResult::failure(&error.to_string()),
    };
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let stdout_reader = thread::spawn(move || read_pipe(stdout));
    let stderr_reader = thread::spawn(move || read_pipe(stderr));
    let error = match wait_or_kill(&mut child, settings::parse_duration(job.executor_option("timeout"))) {
        Ok(status) if status.success() => None,
        // Match Go's wording, `exit status 1`. Rust prints `exit status: 1`.
        Ok(status) => Some(status.to_string().replace("exit status:", "exit status")),
        Err(error) => Some(error),
    };
    let output = stdout_reader.join().unwrap_or_default() + &stderr_reader.join().unwrap_or_default();
    match error {
        None => JobResult { success: true, output },
        Some(error) => JobResult { success: false, output: format!("{error}\n{output}") },
    }
}

fn find_user(name: &str) -> Option<u32> {
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    users.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(":x:")?.split(':').next()?.parse().ok())
}

/// Waits for `child` to exit. If `timeout` expires first, kills the child and returns an error.
fn wait_or_kill(child: &mut Child, timeout: Option<Duration>) -> Result<ExitStatus, String> {
    let started_at = Instant::now();
    let Some(timeout) = timeout else { return child.wait().map_err(|error| error.to_string()) };
    while started_at.elapsed() < timeout {
        if let Ok(Some(status)) = child.try_wait() {
            return Ok(status);
        }
        thread::sleep(Duration::from_millis(20));
    }
    let _ = child.kill();
    let _ = child.wait();
    Err(format!("Job '{timeout:?}' timed out"))
}

fn read_pipe(pipe: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    let _ = pipe.map(|mut pipe| pipe.read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}
