//! Copies dkron's output to the wrapper's, and looks for a storage error in it.
//!
//! dkron normally inherits the wrapper's streams. They are only relayed after a crash, to learn the cause of the next.

use std::io::{self, BufRead as _, BufReader, PipeReader, Read as _, Write};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use super::dkron::storage_error::StorageErrorFinder;
use super::threads;

/// Longer lines are copied in parts of this size.
const MAX_LINE_BYTES: u64 = 16 << 10;

/// How long to wait for the end of the output after dkron has exited. Another process may keep the streams open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The streams to give to dkron.
pub struct Streams {
    pub stdout: Stdio,
    pub stderr: Stdio,
}

pub struct OutputRelay {
    errors: Receiver<&'static str>,
}

impl OutputRelay {
    /// Starts a thread for each of the two streams.
    ///
    /// # Errors
    /// A pipe or thread cannot be created.
    pub fn start() -> io::Result<(Self, Streams)> {
        let (sender, errors) = channel();
        let relay_to = |target: Box<dyn Write + Send>| -> io::Result<Stdio> {
            let (reader, writer) = io::pipe()?;
            let sender = sender.clone();
            threads::spawn_detached("output", Box::new(move || relay(reader, target, &sender)))?;
            Ok(writer.into())
        };
        let streams = Streams { stdout: relay_to(Box::new(io::stdout()))?, stderr: relay_to(Box::new(io::stderr()))? };
        Ok((Self { errors }, streams))
    }

    /// Waits for the rest of the output of a dkron that has exited, and returns the storage error in it, if any.
    pub fn finish(self) -> Option<&'static str> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let mut found = None;
        while let Ok(error) = self.errors.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            found = Some(error);
        }
        found
    }
}

fn relay(source: PipeReader, mut target: Box<dyn Write + Send>, errors: &Sender<&'static str>) {
    let mut source = BufReader::new(source);
    let mut finder = StorageErrorFinder::default();
    let mut line = Vec::new();
    while source.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
        // Keep reading even if the wrapper's stream is broken. A closed pipe would kill dkron.
        _ = target.write_all(&line).and_then(|()| target.flush());
        finder.read_line(&String::from_utf8_lossy(&line));
        if let Some(error) = finder.error.take() {
            _ = errors.send(error);
        }
        line.clear();
    }
}
