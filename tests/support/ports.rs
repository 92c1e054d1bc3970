//! Hands out ports for the processes of a test to listen on.
//!
//! Each suite has its own range. All are below the ephemeral ports, so an outgoing connection cannot take a port that was
//! just found to be free.

use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, Ordering};

pub const UNIT_TESTS: Range<u16> = 12_000..20_000;
pub const WRAPPER_SUITE: Range<u16> = 20_000..30_000;
pub const SIDECAR_SUITE: Range<u16> = 30_000..32_000;

/// Returns an unused port that no other test in this process receives.
pub fn free(range: Range<u16>) -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let offset = (std::process::id() + NEXT.fetch_add(1, Ordering::Relaxed)) % u32::from(range.end - range.start);
        let port = range.start + u16::try_from(offset).expect("an offset within the port range");
        if TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).map(close).is_ok() {
            return port;
        }
    }
}

/// Closes a listening socket so that its port can be used again at once.
///
/// Dropping a listener is not enough: if another test is starting a process, that process holds a copy of the socket
/// until it calls `exec`.
pub fn close(listener: impl Into<OwnedFd>) {
    let _ = TcpStream::from(listener.into()).shutdown(Shutdown::Both);
}
