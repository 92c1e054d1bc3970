//! Helpers that apply one deadline to a whole sequence of socket operations.

use std::io::{self, ErrorKind, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Returns the time until `deadline`, or `TimedOut` if it has passed.
pub fn time_left(deadline: Instant) -> io::Result<Duration> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if remaining.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(remaining) }
}

/// Connects to `server` and writes `request`. Returns the connection, for reading the response.
pub fn send(server: SocketAddr, request: &[u8], deadline: Instant) -> io::Result<DeadlineReader<TcpStream>> {
    let mut stream = TcpStream::connect_timeout(&server, time_left(deadline)?)?;
    stream.set_write_timeout(Some(time_left(deadline)?))?;
    stream.write_all(request)?;
    Ok(DeadlineReader { stream, set_timeout: TcpStream::set_read_timeout, deadline })
}

/// A socket whose reads fail with `TimedOut` at the deadline.
pub struct DeadlineReader<S> {
    pub stream: S,
    pub set_timeout: fn(&S, Option<Duration>) -> io::Result<()>,
    pub deadline: Instant,
}

impl<S: Read> Read for DeadlineReader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            (self.set_timeout)(&self.stream, Some(time_left(self.deadline)?))?;
            match self.stream.read(buffer) {
                // Retry the read after `Interrupted`, because the kernel does not restart a socket read that has a
                // timeout once a signal handler has run. Also retry after `WouldBlock`, which is how the kernel reports
                // a timeout. `time_left` ends the retries at the deadline.
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                result => return result,
            }
        }
    }
}
