//! The flag `--output`, and the streams that commands print to.

use std::io::{self, Write};

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    Text,
    Json,
}

/// A stream that discards its output once the reader has closed it, as `head` does. That must neither end a command
/// halfway through its changes, nor alter its exit code.
pub struct Stream<W>(W);

pub fn stdout() -> Stream<io::Stdout> {
    Stream(io::stdout())
}

pub fn stderr() -> Stream<io::Stderr> {
    Stream(io::stderr())
}

impl<W: Write> Stream<W> {
    pub fn new(writer: W) -> Self {
        Self(writer)
    }
}

impl<W: Write> Write for Stream<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if is_closed(&error) => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.0.flush() {
            Err(error) if is_closed(&error) => Ok(()),
            result => result,
        }
    }
}

pub fn is_closed(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}
