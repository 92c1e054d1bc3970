//! The two messages of hashicorp/raft's wire protocol that the wrapper sends: `AppendEntries` and `TimeoutNow`. Among
//! themselves, fake dkron servers use JSON instead.
//!
//! A request is one byte for its type and a MessagePack map. A response is an error string and a MessagePack map.

use std::io::{self, Read};
use std::net::TcpStream;

use serde::{Deserialize, Serialize};

pub const APPEND_ENTRIES: u8 = 0;
pub const TIMEOUT_NOW: u8 = 3;

pub const TIMEOUT_NOW_RESPONSE: &[u8] = b"\xa0\x83\xa4Addr\xc0\xa2ID\xc0\xafProtocolVersion\x00";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request {
    protocol_version: u8,
    #[serde(default)]
    term: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AppendEntriesResponse {
    last_log: u64,
    success: bool,
    term: u64,
}

/// Reads and validates one request, including its type byte.
///
/// # Errors
/// Fails if the connection fails or the request is invalid. A request with a non-zero term counts as invalid, because
/// real Raft might act on it.
pub fn read_request(stream: &mut TcpStream) -> io::Result<()> {
    stream.read_exact(&mut [0])?;
    match rmp_serde::from_read(stream) {
        Ok(Request { protocol_version: 3, term: 0 }) => Ok(()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Encodes the response to an `AppendEntries` request from an outdated term.
pub fn encode_rejection(term: u64, last_log: u64) -> Vec<u8> {
    let response = rmp_serde::to_vec_named(&AppendEntriesResponse { last_log, success: false, term });
    // A response starts with an error string. `\xa0` is the empty string in MessagePack, which means that there is no
    // error.
    [b"\xa0".to_vec(), response.expect("encoding numbers and a boolean cannot fail")].concat()
}
