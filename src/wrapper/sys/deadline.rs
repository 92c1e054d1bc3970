//! Helpers that apply one deadline to a whole sequence of socket operations.

use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Returns the time until `deadline`, or `TimedOut` if it has passed.
pub fn time_left(deadline: Instant) -> io::Result<Duration> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if remaining.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(remaining) }
}

/// Reads once, and retries if a signal interrupts the read. Fails with `TimedOut` at `deadline`.
pub fn read_before(stream: &mut TcpStream, buffer: &mut [u8], deadline: Instant) -> io::Result<usize> {
    loop {
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        match stream.read(buffer) {
            // Retry the read after `Interrupted`, because the kernel does not restart a socket read that has a timeout
            // once a signal handler has run. Also retry after `WouldBlock`, which is how the kernel reports a timeout.
            // `time_left` ends the retries at the deadline.
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
            result => return result,
        }
    }
}
