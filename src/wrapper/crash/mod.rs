//! Finds out why dkron has crashed, and passes that on to Kubernetes if the container exits too.

mod memory;

use std::cell::{Cell, RefCell};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::exit::Exit;
use super::output::relay::{Output, OutputRelay};
use super::process::child::Streams;
use crate::common::protocol::diagnosis::TERMINATION_MESSAGE_PREFIX;

/// The file that tells the pod's next container that dkron has exited with an error.
const MARKER_FILE: &str = "crashed";

/// Kubernetes copies this file into the container's status.
const TERMINATION_LOG: &str = "/dev/termination-log";

const SIGKILL_EXIT_CODE: u8 = 137;

#[derive(Debug)]
pub struct CrashWatch {
    marker: PathBuf,
    /// Whether the previous dkron, in this container or the one before it, has exited with an error.
    has_failed: Cell<bool>,
    /// Whether dkron's output is relayed even if it has not failed.
    relays_always: bool,
    output: Arc<Output>,
    relay: RefCell<Option<OutputRelay>>,
    memory_kills: Cell<u64>,
}

/// What is known about one exit of dkron.
#[derive(Debug, Default)]
pub struct ExitDetails {
    /// Whether dkron exited after logging a fatal error, or after a panic.
    pub is_fatal_error: bool,
    pub storage_error: Option<&'static str>,
    /// See [`crate::common::protocol::diagnosis::Crash::cause`].
    pub cause: Option<String>,
}

impl CrashWatch {
    pub fn new(run_dir: &Path, output: Arc<Output>, is_injected: bool) -> Self {
        let marker = run_dir.join(MARKER_FILE);
        let has_failed = fs::remove_file(&marker).is_ok().into();
        let memory_kills = memory::count_kills().into();
        Self { marker, has_failed, relays_always: is_injected, output, relay: RefCell::default(), memory_kills }
    }

    /// Returns the output streams for a child that is about to be started, unless it should inherit the wrapper's.
    pub fn streams(&self) -> Option<Streams> {
        let is_relayed = self.relays_always || self.has_failed.get();
        let (relay, streams) = is_relayed.then(|| OutputRelay::start(&self.output))?.ok()?;
        self.relay.replace(Some(relay));
        Some(streams)
    }

    /// Call this for every exit of dkron. `exit` is the command's. If that keeps running, only the log shows a failure.
    pub fn examine(&self, exit: Option<Exit>) -> ExitDetails {
        let errors = match exit {
            Some(_) => self.relay.take().map(OutputRelay::finish),
            None => self.relay.borrow().as_ref().map(OutputRelay::take_errors),
        };
        let errors = errors.unwrap_or_default();
        self.output.runs.record_exit();
        let kills = memory::count_kills();
        let is_out_of_memory =
            self.memory_kills.replace(kills) < kills && exit.map(Exit::code) == Some(SIGKILL_EXIT_CODE);
        let is_fatal_error = exit.map_or(errors.error_line.is_some(), |exit| matches!(exit, Exit::Code(1 | 2)));
        // A storage error makes the server discard its Raft state, so it only counts if dkron fails twice in a row.
        let had_failed = self.has_failed.replace(is_fatal_error);
        let cause = errors.error_line.filter(|_| is_fatal_error).or(is_out_of_memory.then(memory::describe_exhaustion));
        ExitDetails { is_fatal_error, storage_error: errors.storage_error.filter(|_| had_failed), cause }
    }

    /// Leaves what is known about a crash behind, before the container exits because of it. Failures are ignored: the
    /// pod may name another termination log, and the log has the cause too.
    pub fn record_final_crash(&self, details: &ExitDetails) {
        if details.is_fatal_error {
            let _ = fs::write(&self.marker, "");
        }
        // A message that is already there comes from the user's own script.
        let log = OpenOptions::new().append(true).open(TERMINATION_LOG).ok();
        let log = log.filter(|log| log.metadata().is_ok_and(|metadata| metadata.len() == 0));
        if let Some((mut log, cause)) = log.zip(details.cause.as_ref()) {
            let _ = write!(log, "{TERMINATION_MESSAGE_PREFIX}{cause}");
        }
    }
}

impl Drop for CrashWatch {
    /// Passes on the last output of a script that has exited before it executed dkron.
    fn drop(&mut self) {
        self.relay.take().map(OutputRelay::finish);
    }
}
