//! Runs a command to completion with a timeout, and captures its output.

use std::io::{Read, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use serde_json::{Deserializer, Value};

use crate::interrupt;

/// How long a command may run before it is considered hung. No command in the test suites needs this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The exit status and output of a finished command.
#[derive(Debug)]
pub struct Output {
    command: String,
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `command`, and fails only if it cannot be started or hangs. Error messages refer to it as `title`.
pub fn run(command: &mut Command, stdin: &str, title: String) -> Result<Output> {
    capture(command, stdin, title.clone()).with_context(move || format!("running {title}"))
}

fn capture(command: &mut Command, stdin: &str, title: String) -> Result<Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (mut input, output, errors) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let started = Instant::now();
    thread::scope(|scope| {
        // Ignore a failure to write to the command's standard input, which happens if the command does not read it.
        scope.spawn(move || input.take().map(|mut input| input.write_all(stdin.as_bytes())));
        let output = scope.spawn(|| read_text(output));
        let errors = scope.spawn(|| read_text(errors));
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break Ok(status);
            }
            let stop = interrupt::check().err();
            if stop.is_some() || started.elapsed() > TIMEOUT {
                child.kill()?;
                child.wait()?;
                break Err(stop.unwrap_or_else(|| anyhow!("still running after {TIMEOUT:?}")));
            }
            thread::sleep(Duration::from_millis(2));
        };
        let read = |reader: thread::ScopedJoinHandle<'_, _>| reader.join().unwrap_or_default();
        Ok(Output { command: title, stdout: read(output), stderr: read(errors), status: status? })
    })
}

fn read_text(stream: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    // Ignore a read error, because the output that was read before it is still worth showing.
    let _ = stream.map(|mut stream| stream.read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Output {
    /// Fails, with the command's whole output, unless the command succeeded.
    pub fn ok(self) -> Result<Self> {
        if self.status.success() {
            return Ok(self);
        }
        bail!("{self}");
    }

    /// Returns the standard error of a command that is expected to fail. Fails if the command succeeded.
    pub fn expect_failure(self) -> Result<String> {
        if self.status.success() {
            bail!("this command should have failed: {self}");
        }
        Ok(self.stderr)
    }

    /// Parses the standard output as JSON.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.stdout).with_context(|| format!("{} printed no JSON", self.command))
    }

    /// Parses the standard output as a sequence of JSON values.
    pub fn json_stream(&self) -> Result<Vec<Value>> {
        let values: Result<_, _> = Deserializer::from_str(&self.stdout).into_iter().collect();
        values.with_context(|| format!("{} printed no JSON", self.command))
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}\n{}{}", self.command, self.status, self.stdout, self.stderr)
    }
}
