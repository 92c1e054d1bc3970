//! Programs that run beside the scenarios, by name: those of the control plane, or those of a node.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};

use crate::kubernetes::process::Process;
use crate::kubernetes::wait::{Overdue, wait_until};

/// How long any of them takes to be ready, at most.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// They end with this.
pub struct Programs {
    logs: PathBuf,
    running: Mutex<BTreeMap<&'static str, Process>>,
}

impl Programs {
    /// None yet; `logs` is where each is to have its log.
    pub fn new(logs: PathBuf) -> Self {
        Self { logs, running: Mutex::default() }
    }

    /// Starts one, with nothing of the person's environment but the way to programs.
    pub fn start(&self, name: &'static str, program: &Path, arguments: &[String]) -> Result<()> {
        let process = Process::start(name, program, arguments, &[("PATH", &path())], &self.logs)?;
        self.running().insert(name, process);
        Ok(())
    }

    /// Ends one at once.
    pub fn kill(&self, name: &str) -> Result<()> {
        self.running().remove(name).map(drop).with_context(|| format!("no {name} runs"))
    }

    /// Ends all at once.
    pub fn kill_all(&self) {
        self.running().clear();
    }

    /// Waits as long as all of them live.
    pub fn wait(&self, what: &str, mut come: impl FnMut() -> Result<bool>) -> Result<()> {
        let waited = wait_until(what, READY_WITHIN, || {
            self.running().values_mut().try_for_each(Process::check)?;
            Ok(come()?.then_some(()))
        });
        waited.map_err(|error| {
            if !error.is::<Overdue>() {
                return error;
            }
            let stories: String = self.running().values().map(Process::story).collect();
            anyhow!("{error}\n{stories}")
        })
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<&'static str, Process>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where programs are found.
pub fn path() -> OsString {
    std::env::var_os("PATH").unwrap_or_default()
}
