//! Runs a background program, such as etcd, that logs to a file and never outlives the test suite.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::kill_with_parent;
use crate::wait::wait_until;

const TAIL_LINES: usize = 25;

/// A child process that is killed on drop, or by the kernel if the test program dies first.
pub struct Process {
    name: &'static str,
    child: Child,
    log: PathBuf,
}

/// A background program exited unexpectedly.
#[derive(Debug, thiserror::Error)]
#[error("{name} exited with {status}; the last lines of {}:\n{tail}", log.display())]
pub struct UnexpectedExit {
    name: &'static str,
    status: ExitStatus,
    log: PathBuf,
    tail: String,
}

impl UnexpectedExit {
    /// Whether the program failed because another one took its port after the port was chosen.
    pub fn is_port_conflict(&self) -> bool {
        self.tail.to_ascii_lowercase().contains("address already in use")
    }
}

impl Process {
    /// Starts `program` with only the given environment, so that the developer's proxy settings do not affect it.
    /// Its output is appended to `<logs>/<name>.log`.
    pub fn start(
        name: &'static str,
        program: &Path,
        arguments: &[String],
        environment: &[(&str, &OsStr)],
        logs: &Path,
    ) -> Result<Self> {
        let log = logs.join(format!("{name}.log"));
        let output = OpenOptions::new().create(true).append(true).open(&log);
        let output = output.with_context(|| format!("opening {}", log.display()))?;
        let child = kill_with_parent::command(program)?
            .args(arguments)
            .env_clear()
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(output.try_clone().context("duplicating the log's file handle")?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("starting {name}"))?;
        Ok(Self { name, child, log })
    }

    /// Fails with `UnexpectedExit` if the program has exited.
    pub fn check(&mut self) -> Result<()> {
        match self.child.try_wait().with_context(|| format!("checking the status of {}", self.name))? {
            None => Ok(()),
            Some(status) => {
                Err(UnexpectedExit { name: self.name, status, log: self.log.clone(), tail: self.tail() }.into())
            }
        }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM, and waits for the program to exit.
    pub fn terminate(mut self, timeout: Duration) -> Result<ExitStatus> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)
            .with_context(|| format!("signalling {}", self.name))?;
        wait_until(&format!("{} to exit", self.name), timeout, || Ok(self.child.try_wait()?))
    }

    /// The last lines of the program's log, with a heading that names the file.
    pub fn log_tail(&self) -> String {
        format!("the last lines of {}:\n{}\n", self.log.display(), self.tail())
    }

    fn tail(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_else(|error| error.to_string().into_bytes());
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Kill the process without a graceful shutdown, because its data is not needed after the test run. An error
        // from `kill` means that the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
