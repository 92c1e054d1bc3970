//! Writes the cluster's event log and the containers' output. Each line starts with the seconds since the cluster was
//! created.

use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// Measures the time since a cluster was created.
#[derive(Clone, Copy)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn origin(self) -> Instant {
        self.0
    }

    pub fn now(self) -> Duration {
        self.0.elapsed()
    }
}

/// A log file with timestamped lines.
#[derive(Clone)]
pub struct Log {
    clock: Clock,
    file: Arc<Mutex<File>>,
}

impl Log {
    /// Opens the file for appending.
    pub fn open(path: &Path, clock: Clock) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let file = file.with_context(|| format!("opening {}", path.display()))?;
        Ok(Self { clock, file: Arc::new(Mutex::new(file)) })
    }

    pub fn line(&self, text: impl Display) {
        let line = format!("{:9.3} {text}\n", self.clock.now().as_secs_f64());
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        // Logs are mainly for debugging, so a write error does not fail the scenario.
        let _ = file.write_all(line.as_bytes());
    }

    /// Copies lines from the pipe to the log in a background thread, until all of the pipe's writers are closed.
    pub fn follow(&self, pipe: PipeReader) {
        let log = self.clone();
        thread::spawn(move || {
            let mut lines = BufReader::new(pipe);
            let mut line = Vec::new();
            while lines.read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
                log.line(String::from_utf8_lossy(&line).trim_end());
                line.clear();
            }
        });
    }
}
