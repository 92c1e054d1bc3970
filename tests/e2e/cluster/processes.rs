//! Manages a group of named background processes: those of the control plane, or those of one node.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use test_support::kubernetes::process::Process;
use test_support::wait::{TimedOut, wait_until};

const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Kills all its processes when it is dropped.
pub struct Processes {
    log_dir: PathBuf,
    running: Mutex<BTreeMap<&'static str, Process>>,
}

impl Processes {
    pub fn new(log_dir: PathBuf) -> Self {
        Self { log_dir, running: Mutex::default() }
    }

    /// Starts a process whose only environment variable is `PATH`.
    pub fn start(&self, name: &'static str, program: &Path, arguments: &[String]) -> Result<()> {
        let process = Process::start(name, program, arguments, &[("PATH", &search_path())], &self.log_dir)?;
        self.running().insert(name, process);
        Ok(())
    }

    pub fn kill(&self, name: &str) -> Result<()> {
        self.running().remove(name).map(drop).with_context(|| format!("{name} is not running"))
    }

    pub fn kill_all(&self) {
        self.running().clear();
    }

    /// Waits until `is_done` returns true, and fails early if any of the processes exits. After a timeout, the error
    /// includes the end of each process's log.
    pub fn wait_for(&self, description: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
        let result = wait_until(description, READY_TIMEOUT, || {
            self.running().values_mut().try_for_each(Process::check)?;
            Ok(is_done()?.then_some(()))
        });
        result.map_err(|error| {
            if !error.is::<TimedOut>() {
                return error;
            }
            let log_tails: String = self.running().values().map(Process::log_tail).collect();
            anyhow!("{error}\n{log_tails}")
        })
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<&'static str, Process>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns this process's `PATH`.
pub fn search_path() -> OsString {
    std::env::var_os("PATH").unwrap_or_default()
}
