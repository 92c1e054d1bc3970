//! Copies dkron's output to the wrapper's, and looks for the reason of its exit in it.
//!
//! dkron normally inherits the wrapper's streams. They are only relayed after a crash, to learn the cause of the next.

use std::io::{self, BufRead as _, BufReader, PipeReader, Read as _, Write};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::error_line::find_error;
use crate::wrapper::dkron::storage_error::StorageErrorFinder;
use crate::wrapper::process::child::Streams;
use crate::wrapper::sys::threads;

/// Longer lines are copied in parts of this size.
const MAX_LINE_BYTES: u64 = 16 << 10;

/// How long to wait for the end of the output after dkron has exited. Another process may keep the streams open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The last error of each kind in dkron's output.
#[derive(Debug, Default)]
pub struct Errors {
    pub storage_error: Option<&'static str>,
    pub error_line: Option<String>,
}

#[derive(Debug)]
pub struct OutputRelay {
    /// Each thread holds a reference until its stream has ended.
    errors: Arc<Mutex<Errors>>,
}

impl OutputRelay {
    /// Starts a thread for each of the two streams.
    ///
    /// # Errors
    /// A pipe or thread cannot be created.
    pub fn start() -> io::Result<(Self, Streams)> {
        let errors = Arc::default();
        let relay_to = |target: Box<dyn Write + Send>| -> io::Result<Stdio> {
            let (reader, writer) = io::pipe()?;
            let errors = Arc::clone(&errors);
            threads::spawn_detached("output", Box::new(move || relay(reader, target, &errors)))?;
            Ok(writer.into())
        };
        let streams = Streams { stdout: relay_to(Box::new(io::stdout()))?, stderr: relay_to(Box::new(io::stderr()))? };
        Ok((Self { errors }, streams))
    }

    /// Waits for the rest of the output of a dkron that has exited.
    pub fn finish(self) -> Errors {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while Arc::strong_count(&self.errors) > 1 && Instant::now() < deadline {
            std::thread::sleep(DRAIN_POLL_INTERVAL);
        }
        std::mem::take(&mut self.errors.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn relay(source: PipeReader, mut target: Box<dyn Write + Send>, errors: &Mutex<Errors>) {
    let mut source = BufReader::new(source);
    let mut finder = StorageErrorFinder::default();
    let mut line = Vec::new();
    while source.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
        // Keep reading even if the wrapper's stream is broken. A closed pipe would kill dkron.
        _ = target.write_all(&line).and_then(|()| target.flush());
        let text = String::from_utf8_lossy(&line);
        finder.read_line(&text);
        let mut errors = errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.storage_error = finder.error.take().or(errors.storage_error);
        errors.error_line = find_error(&text).or(errors.error_line.take());
        line.clear();
    }
}
