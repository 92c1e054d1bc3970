//! The framing of TCP messages between fake dkron nodes: a magic byte, a 4-byte big-endian length, and a JSON body.
//!
//! Real dkron does not understand this format.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first byte of every message. It distinguishes the fake dkron's messages from real Raft requests, which start
/// with a byte from 0 to 4, and from HTTP/2, which starts with `P`.
pub const MAGIC_BYTE: u8 = b'S';

const MAX_BODY_BYTES: usize = 64 << 20;

/// Tries each socket address that `address` resolves to for up to `timeout`, and returns the first connection.
///
/// # Errors
/// Fails if `address` is empty or cannot be resolved. If every attempt fails, returns the last error.
pub fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::InvalidInput, "passthrough: received empty target in Build()");
    if address.is_empty() {
        return Err(last_error);
    }
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Writes `message` as one frame: the magic byte, the length and the JSON body.
///
/// # Errors
/// Fails if the message cannot be encoded or written.
pub fn send(stream: &mut TcpStream, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    let mut frame = vec![MAGIC_BYTE];
    frame.extend(length.to_be_bytes());
    frame.extend(json);
    stream.write_all(&frame)
}

/// Reads one frame, and decodes its JSON body.
///
/// # Errors
/// Fails if the connection breaks or closes, or if the data is not a valid message.
pub fn receive<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let mut header = [0; 5];
    stream.read_exact(&mut header)?;
    let [magic_byte, length_bytes @ ..] = header;
    let length = u32::from_be_bytes(length_bytes) as usize;
    if magic_byte != MAGIC_BYTE || length > MAX_BODY_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut json = vec![0; length];
    stream.read_exact(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}
