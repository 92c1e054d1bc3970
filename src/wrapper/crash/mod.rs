//! Finds out why dkron has crashed, and passes that on to Kubernetes if the container exits too.
//!
//! The cause is the last error in dkron's output, or a lack of memory, which the container's cgroup shows. The
//! supervisor gets dkron's output streams from [`CrashWatch::streams`], and calls [`CrashWatch::examine`] after each
//! exit.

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

/// Collects the evidence about each exit of dkron.
#[derive(Debug)]
pub struct CrashWatch {
    /// The path of [`MARKER_FILE`].
    marker: PathBuf,
    /// Whether the previous dkron, in this container or the one before it, has exited with an error.
    has_failed: Cell<bool>,
    /// Whether dkron's output is relayed even if it has not failed.
    relays_always: bool,
    output: Arc<Output>,
    relay: RefCell<Option<OutputRelay>>,
    /// The cgroup's count of out-of-memory kills at dkron's previous exit, or at the wrapper's start.
    memory_kills: Cell<u64>,
}

/// What is known about one exit of dkron.
#[derive(Debug, Default)]
pub struct ExitDetails {
    /// Whether dkron exited after logging a fatal error, or after a panic.
    pub is_fatal_error: bool,
    /// The error that shows damaged Raft state, if dkron's previous exit was a failure too.
    pub storage_error: Option<&'static str>,
    /// See [`crate::common::protocol::diagnosis::Crash::cause`].
    pub cause: Option<String>,
}

impl CrashWatch {
    pub fn new(run_dir: &Path, output: Arc<Output>, is_injected: bool) -> Self {
        let marker = run_dir.join(MARKER_FILE);
        let has_failed = Cell::new(fs::remove_file(&marker).is_ok());
        let memory_kills = Cell::new(memory::count_kills());
        Self { marker, has_failed, relays_always: is_injected, output, relay: RefCell::default(), memory_kills }
    }

    /// Returns the output streams for a child that is about to be started, unless it should inherit the wrapper's.
    pub fn streams(&self) -> Option<Streams> {
        let is_relayed = self.relays_always || self.has_failed.get();
        if !is_relayed {
            return None;
        }
        let (relay, streams) = OutputRelay::start(&self.output).ok()?;
        self.relay.replace(Some(relay));
        Some(streams)
    }

    /// Works out why dkron has exited. Call this for every exit. `exit` is the status of the container's command. It is
    /// `None` if the command keeps running, and only the log can then show a failure.
    pub fn examine(&self, exit: Option<Exit>) -> ExitDetails {
        let errors = match exit {
            Some(_) => self.relay.take().map(OutputRelay::finish),
            None => self.relay.borrow().as_ref().map(OutputRelay::take_errors),
        };
        let errors = errors.unwrap_or_default();
        self.output.runs.record_exit();
        let kills = memory::count_kills();
        let previous_kills = self.memory_kills.replace(kills);
        let is_out_of_memory = kills > previous_kills && exit.map(Exit::code) == Some(SIGKILL_EXIT_CODE);
        let is_fatal_error = match exit {
            // dkron exits with 1 after a fatal error, and Go with 2 after a panic.
            Some(exit) => matches!(exit, Exit::Code(1 | 2)),
            None => errors.error_line.is_some(),
        };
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
