//! Calls of dkron's own command line (`raft list-peers`, `raft remove-peer`, `version`): each blocks a thread of its own.

use std::io::{self, Read};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Pid;

use super::exit::Exit;

/// dkron itself gives up a connection after 10 s.
const PATIENCE: Duration = Duration::from_secs(11);

/// Between two looks whether a call has ended: it takes some 100 ms.
const PAUSE: Duration = Duration::from_millis(5);

/// Longer output is cut: a table of peers has a line of 100 bytes for each.
const MOST_BYTES: u64 = 64 * 1024;

/// Variables by which dkron would read an agent's settings, of no use to these calls and a fault in some.
const AGENTS: &str = "DKRON_";

/// Processes that a call waits for: nobody else may reap them.
pub static CALLED: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// What became of a call.
#[derive(Debug)]
pub struct Output {
    /// How it ended.
    pub exit: Exit,
    /// What it wrote to its standard output.
    pub out: String,
    /// The same for its standard error.
    pub err: String,
}

/// Calls `program` with `words` and waits for its end.
///
/// # Errors
/// What the system says of processes and pipes.
pub fn call(program: &Path, words: &[&str]) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(AGENTS.as_bytes())) {
        command.env_remove(name);
    }
    let mut called = CALLED.lock().unwrap_or_else(PoisonError::into_inner);
    let mut child = command.spawn()?;
    let pid = Pid::from_child(&child);
    called.push(pid);
    drop(called);
    let end = Instant::now() + PATIENCE;
    // What these calls write fits into a pipe, so that they end without a reader.
    let status = loop {
        match child.try_wait() {
            Ok(None) if Instant::now() < end => thread::sleep(PAUSE),
            Ok(None) => drop(child.kill()),
            ended => break ended,
        }
    };
    CALLED.lock().unwrap_or_else(PoisonError::into_inner).retain(|called| *called != pid);
    let status = status?.unwrap_or_default();
    let exit = status
        .signal()
        .map_or_else(|| Exit::Code(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)), Exit::Signal);
    Ok(Output { exit, out: text(child.stdout.take()), err: text(child.stderr.take()) })
}

/// All that came, up to an end that is generous.
fn text(from: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    if let Some(from) = from {
        let _ = from.take(MOST_BYTES).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
