//! Closes a listening socket so that its port can be used again at once.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;

/// Dropping a listener is not enough: if another test is starting a process, that process holds a copy of the socket
/// until it calls `exec`.
pub fn close(listener: TcpListener) {
    let _ = TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both);
}
