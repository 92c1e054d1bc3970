//! Reads a server's Raft term and log length, which dkron's API does not show.
//!
//! The wrapper sends the server an `AppendEntries` request with an outdated term. Raft rejects that request without
//! changing any state, and its response contains both numbers.

use std::io::{self, ErrorKind, Read as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde::Deserialize;

use crate::wrapper::server::LogPosition;
use crate::wrapper::sys::deadline::send;

/// An `AppendEntries` request that Raft rejects because its term is outdated: hashicorp/raft's message type 0, then the
/// MessagePack map `{"ProtocolVersion": 3, "Term": 0}`.
const OUTDATED_APPEND_ENTRIES: &[u8] = b"\x00\x82\xafProtocolVersion\x03\xa4Term\x00";

/// The first byte of a successful response of Raft. A response is a MessagePack string with an error message, which is
/// empty here, followed by a map.
pub(super) const NO_ERROR: u8 = 0xa0;

/// The most bytes that are read of Raft's `AppendEntries` response, which consists of about 100 bytes plus the server's
/// node name.
const MAX_RESPONSE_SIZE: usize = 512;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AppendEntriesResponse {
    term: u64,
    last_log: u64,
}

/// Reads the log position of the server whose Raft port is at `server`.
///
/// # Errors
/// A socket error, or `InvalidData` if the response is not Raft's, as on the TLS port of Dkron Pro.
pub fn read(server: SocketAddr, timeout: Duration) -> io::Result<LogPosition> {
    let mut stream = send(server, OUTDATED_APPEND_ENTRIES, Instant::now() + timeout)?;
    let mut buffer = [0; MAX_RESPONSE_SIZE];
    let mut length = 0;
    while length < buffer.len() {
        match stream.read(&mut buffer[length..])? {
            0 => break,
            received => length += received,
        }
        if let Some(response) = parse(&buffer[..length]) {
            return Ok(LogPosition { server, term: response.term, index: response.last_log });
        }
    }
    Err(ErrorKind::InvalidData.into())
}

/// Returns `None` if the response is incomplete or invalid, or reports an error.
fn parse(bytes: &[u8]) -> Option<AppendEntriesResponse> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes.strip_prefix(&[NO_ERROR])?);
    // Limit the nesting depth, because deep nesting could overflow the small stack of this thread. A valid response is
    // a flat map.
    deserializer.set_max_depth(4);
    AppendEntriesResponse::deserialize(&mut deserializer).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpStream;
    use std::thread;

    use super::*;
    use crate::wrapper::dkron::mocks::exchange;

    const RESPONSE: &[u8] = b"\xa0\x87\xa4Addr\xad10.0.0.1:6868\xa2ID\xa7dkron-0\xa7LastLog\xcd\x01\x2c\
        \xaeNoRetryBackoff\xc2\xafProtocolVersion\x03\xa7Success\xc2\xa4Term\x07";

    /// Reads from a server that sends these parts and then closes the connection.
    fn read_from(parts: &[&[u8]]) -> io::Result<LogPosition> {
        let respond = |mut stream: TcpStream| {
            for part in parts {
                stream.write_all(part).expect("the response");
                thread::sleep(Duration::from_millis(20));
            }
        };
        exchange(OUTDATED_APPEND_ENTRIES, respond, |server| read(server, Duration::from_secs(20)))
    }

    #[test]
    fn a_response_may_arrive_in_parts() {
        let position = read_from(&[&RESPONSE[..40], &RESPONSE[40..]]).expect("a position");
        assert_eq!((position.term, position.index), (7, 300));
    }

    #[test]
    fn other_responses_are_errors() {
        let deeply_nested = [b"\xa0\x81\xa1x".as_slice(), &[0x91; MAX_RESPONSE_SIZE]].concat();
        let tls_alert = b"\x15\x03\x01\x00\x02\x02\x46";
        for response in [b"".as_slice(), &RESPONSE[..60], b"\xa4oops\x80", tls_alert, &deeply_nested] {
            assert_eq!(read_from(&[response]).map_err(|error| error.kind()), Err(ErrorKind::InvalidData));
        }
    }
}
