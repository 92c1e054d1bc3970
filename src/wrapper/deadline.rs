//! Sockets with one deadline for everything that is done with them.

use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Time that is left; an error when there is none.
///
/// # Errors
/// `TimedOut`.
pub fn left(end: Instant) -> io::Result<Duration> {
    let left = end.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
}

/// One read that ends at `end`, whatever signals come between.
///
/// # Errors
/// `TimedOut`, or what the socket says.
pub fn read_before(stream: &mut TcpStream, buffer: &mut [u8], end: Instant) -> io::Result<usize> {
    loop {
        stream.set_read_timeout(Some(left(end)?))?;
        match stream.read(buffer) {
            // A socket with a timeout is not restarted after a signal handler, and a timeout shows as `WouldBlock`:
            // both times `left` decides.
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
            read => return read,
        }
    }
}
