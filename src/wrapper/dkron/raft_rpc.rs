//! Sends requests in the wire protocol of hashicorp/raft.
//!
//! A request is one byte for the message type, followed by a MessagePack map. A response is a MessagePack string with
//! an error message, followed by a map.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use crate::wrapper::sys::deadline::time_left;

/// The first byte of a successful response: an empty error message in MessagePack.
pub const NO_ERROR: u8 = 0xa0;

/// Connects to the Raft port at `server` and writes `request`. Returns the connection, for reading the response.
pub fn send(server: SocketAddr, request: &[u8], deadline: Instant) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&server, time_left(deadline)?)?;
    stream.set_write_timeout(Some(time_left(deadline)?))?;
    stream.write_all(request)?;
    Ok(stream)
}
