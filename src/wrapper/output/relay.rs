//! Copies dkron's output to the wrapper's, records the lines about job runs, and looks for the reason of its exit.
//!
//! dkron's standard output and standard error are pipes. One thread reads each of them, examines every line, and writes
//! it to the wrapper's own stream, unless its [level is hidden](super::log_line::hidden_levels).
//!
//! There is no queue. If the container's log is read slowly, dkron has to wait, even with a line that is hidden.

use std::io::{self, ErrorKind, PipeReader, Read as _, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use time::OffsetDateTime;

use super::error_line::find_error;
use super::log_line::{LINE_START, ParsedLine, RunLineReader, field, find_redirected_result, is_failed_discovery};
use super::origin::{Origin, StreamName};
use super::recorder::RunRecorder;
use crate::common::mutex::lock;
use crate::common::names::EXIT_DELAY_JOB;
use crate::wrapper::dkron::storage_error::StorageErrorFinder;
use crate::wrapper::process::child::Streams;
use crate::wrapper::sys::threads;

/// Only this much of a line is examined.
const MAX_LINE_BYTES: usize = 16 << 10;

const READ_BYTES: usize = 8 << 10;

/// How long to wait for the end of the output after dkron has exited. Another process may keep the streams open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Replaces [`DRAIN_TIMEOUT`] while output is left that the reader of the container's log has not taken yet.
const SLOW_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The last error of each kind in dkron's output.
#[derive(Debug, Default)]
pub struct Errors {
    pub storage_error: Option<&'static str>,
    pub error_line: Option<String>,
}

/// What the relays of all of dkron's starts share.
#[derive(Debug, Default)]
pub struct Output {
    pub runs: RunRecorder,
    /// Whether dkron has ever logged that its Kubernetes query has failed.
    pub has_discovery_failed: AtomicBool,
    /// Is told of each job whose [result is redirected](find_redirected_result). Only a stopping agent sets this.
    pub redirects: OnceLock<SyncSender<()>>,
    /// See [`super::log_line::hidden_levels`]. A start script runs before dkron's level is known.
    pub hidden_levels: OnceLock<&'static [&'static str]>,
}

/// The two threads that relay the output of one start of the container's command.
#[derive(Debug)]
pub struct OutputRelay {
    /// Each thread holds a reference until its stream has ended.
    errors: Arc<Mutex<Errors>>,
    output: Arc<Output>,
}

impl OutputRelay {
    /// Starts a thread for each of the two streams.
    ///
    /// # Errors
    /// A pipe or thread cannot be created.
    pub fn start(output: &Arc<Output>) -> io::Result<(Self, Streams)> {
        let errors = Arc::default();
        let logger = Arc::new(OnceLock::new());
        let relay_to = |name, target: Box<dyn Write + Send>| {
            let (reader, writer) = io::pipe()?;
            let (output, errors, logger) = (Arc::clone(output), Arc::clone(&errors), Arc::clone(&logger));
            let now = OffsetDateTime::now_utc();
            let relay = move || Stream::new(target, Origin::new(name, &logger, now), &output, &errors).relay(reader);
            threads::spawn_detached("output", Box::new(relay)).map(|()| writer)
        };
        let streams = Streams {
            stdout: relay_to(StreamName::Stdout, Box::new(io::stdout()))?,
            stderr: relay_to(StreamName::Stderr, Box::new(io::stderr()))?,
        };
        Ok((Self { errors, output: Arc::clone(output) }, streams))
    }

    /// Waits for the rest of the output of a dkron that has exited.
    pub fn finish(self) -> Errors {
        let started = Instant::now();
        let timeout = || if self.output.runs.has_backlog() { SLOW_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
        while Arc::strong_count(&self.errors) > 1 && started.elapsed() < timeout() {
            std::thread::sleep(DRAIN_POLL_INTERVAL);
        }
        self.take_errors()
    }

    /// Returns the errors since the last call.
    pub fn take_errors(&self) -> Errors {
        std::mem::take(&mut lock(&self.errors))
    }
}

/// Identifies a pipe, so that another process can tell whether it writes to it.
pub fn pipe_id(pipe: impl AsFd) -> Option<String> {
    rustix::fs::fstat(pipe).ok().as_ref().map(file_id)
}

/// The [`pipe_id`] of a process's file descriptor. That of another user's process cannot be read.
pub fn output_id(pid: rustix::process::Pid, descriptor: u8) -> Option<String> {
    rustix::fs::stat(format!("/proc/{}/fd/{descriptor}", pid.as_raw_nonzero())).ok().as_ref().map(file_id)
}

fn file_id(file: &rustix::fs::Stat) -> String {
    format!("{}:{}", file.st_dev, file.st_ino)
}

/// The state of the thread that relays one stream.
struct Stream<'a> {
    target: Box<dyn Write + Send>,
    output: &'a Output,
    errors: &'a Mutex<Errors>,
    origin: Origin<'a>,
    reader: RunLineReader,
    finder: StorageErrorFinder,
    /// What has been read of the current line, or of the current part of a long one.
    line: Vec<u8>,
    /// How much of `line` has been written to `target`.
    written: usize,
    /// Whether the current line is hidden. `None` until it has been examined.
    is_hidden: Option<bool>,
}

impl<'a> Stream<'a> {
    fn new(target: Box<dyn Write + Send>, origin: Origin<'a>, output: &'a Output, errors: &'a Mutex<Errors>) -> Self {
        let (reader, finder) = (RunLineReader::default(), StorageErrorFinder::default());
        Self { target, output, errors, origin, reader, finder, line: Vec::new(), written: 0, is_hidden: None }
    }

    /// Relays `source` until all of its writers have closed it.
    fn relay(mut self, mut source: PipeReader) {
        let mut buffer = [0; READ_BYTES];
        let mut backlog = None;
        loop {
            let idle_since = Instant::now();
            let length = match source.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return self.end_part(),
                Ok(length) => length,
            };
            self.origin.add_idle_time(idle_since.elapsed());
            // Until the pipe is empty, it may hold lines about runs that the recorder does not have yet.
            if backlog.is_none() {
                backlog = Some(self.output.runs.begin_backlog());
            }
            for bytes in buffer[..length].split_inclusive(|byte| *byte == b'\n') {
                self.push(bytes);
            }
            let is_pipe_empty = length < READ_BYTES || rustix::io::ioctl_fionread(&source) == Ok(0);
            if is_pipe_empty {
                backlog = None;
            }
        }
    }

    /// Adds `bytes`, which have a newline at most at their end, to the current line.
    fn push(&mut self, bytes: &[u8]) {
        self.line.extend_from_slice(bytes);
        if bytes.ends_with(b"\n") {
            self.end_part();
            self.is_hidden = None;
        } else if self.line.len() >= MAX_LINE_BYTES {
            self.end_part();
        } else if self.is_hidden.is_none() && !could_be_log_line(&self.line) {
            // This is no log line, so its end may be far off, as with a script that prints a dot for each attempt.
            self.write();
        }
    }

    /// Passes on a line, or a part of a long one.
    fn end_part(&mut self) {
        let is_hidden = self.is_hidden.unwrap_or_else(|| self.examine());
        if !is_hidden {
            self.write();
        }
        self.is_hidden = Some(is_hidden);
        self.line.clear();
        self.written = 0;
    }

    /// Records what the current line says about runs and errors. Returns whether the line must be hidden.
    fn examine(&mut self) -> bool {
        let text = String::from_utf8_lossy(&self.line);
        let parsed = ParsedLine::new(&text);
        let is_own = self.origin.accept(parsed, OffsetDateTime::now_utc());
        if is_own {
            self.reader.read(parsed).for_each(|line| self.output.runs.record(line));
            self.output.has_discovery_failed.fetch_or(is_failed_discovery(&text), Ordering::Relaxed);
            if let Some(redirects) = self.output.redirects.get()
                && find_redirected_result(&text).is_some_and(|job| job != EXIT_DELAY_JOB)
            {
                // If the channel is full, a delay is about to begin anyway.
                let _ = redirects.try_send(());
            }
        } else if let Some(line) = self.origin.find_doubtful_run(&text) {
            self.output.runs.record(line);
        }
        self.finder.read_line(&text);
        let mut errors = lock(self.errors);
        errors.storage_error = self.finder.error.take().or(errors.storage_error);
        errors.error_line = find_error(&text).or(errors.error_line.take());
        // dkron's lines without the field `node`, such as those about signals, appear at any level.
        let has_hidden_level = |levels: &&[&str]| field(&text, "level").is_some_and(|level| levels.contains(&level));
        is_own
            && self.output.hidden_levels.get().is_some_and(has_hidden_level)
            && (field(&text, "node").is_some() || !text.ends_with('\n'))
    }

    fn write(&mut self) {
        // Keep reading even if the wrapper's stream is broken. A closed pipe would kill dkron.
        _ = self.target.write_all(&self.line[self.written..]).and_then(|()| self.target.flush());
        self.written = self.line.len();
    }
}

/// Whether an unfinished line begins like one of dkron's, as far as it has been read.
fn could_be_log_line(start: &[u8]) -> bool {
    start.iter().zip(LINE_START.bytes()).all(|(read, expected)| *read == expected)
}
