//! Runs dkron subcommands (`raft list-peers`, `raft remove-peer`, `version`). Each run blocks the calling thread.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::common::dkron_args::{ENV_VAR_PREFIX, NO_PROXY_VARIABLES, PROXY_VARIABLES};
use crate::common::mutex::lock;
use crate::wrapper::exit::Exit;

/// A subcommand is killed after this time, which is slightly longer than the 10 s after which dkron itself gives up on
/// a connection.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(11);

/// How often to check whether a subcommand has exited. A subcommand takes about 100 ms.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A subcommand's output is truncated to this many bytes. `raft list-peers` prints about 100 bytes per server.
const MAX_OUTPUT_SIZE: u64 = 64 * 1024;

/// The PIDs of the dkron subcommands that [`run`] is waiting for. The wrapper's main loop must not reap these
/// processes, or their exit status would be lost.
pub static RUNNING_PIDS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

#[derive(Debug)]
pub struct CliOutput {
    pub exit: Exit,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `program` and waits for it to exit. Kills it after [`COMMAND_TIMEOUT`]. It uses no proxy other than one
/// in `proxy_variables`.
pub fn run(program: &Path, args: &[&str], proxy_variables: &BTreeMap<String, String>) -> io::Result<CliOutput> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // dkron's variables configure `dkron agent`, and make some other subcommands fail.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(ENV_VAR_PREFIX.as_bytes()) {
            command.env_remove(name);
        }
    }

    for name in PROXY_VARIABLES.into_iter().chain(NO_PROXY_VARIABLES) {
        command.env_remove(name);
    }
    command.envs(proxy_variables);

    // Hold the lock on `RUNNING_PIDS` while spawning the subcommand, so that the main loop cannot reap the process
    // before its PID is in that list.
    let mut running_pids = lock(&RUNNING_PIDS);
    let mut child = command.spawn()?;
    let pid = Pid::from_child(&child);
    running_pids.push(pid);
    drop(running_pids);

    let deadline = Instant::now() + COMMAND_TIMEOUT;
    // Wait for the exit before reading the output. That cannot deadlock, because the output of these subcommands fits
    // into a pipe buffer.
    let status = loop {
        match child.try_wait() {
            Ok(None) if Instant::now() < deadline => thread::sleep(EXIT_POLL_INTERVAL),
            Ok(None) => break child.kill().and_then(|()| child.wait()).map(Some),
            result => break result,
        }
    };
    lock(&RUNNING_PIDS).retain(|running| *running != pid);

    let status = status?.unwrap_or_default();
    let exit = match status.signal() {
        Some(signal) => Exit::Signal(signal),
        None => Exit::Code(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)),
    };
    Ok(CliOutput { exit, stdout: read_output(child.stdout.take()), stderr: read_output(child.stderr.take()) })
}

fn read_output(pipe: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        let _ = pipe.take(MAX_OUTPUT_SIZE).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
