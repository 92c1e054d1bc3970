//! Fetches a server's Raft configuration over gRPC, without decoding it.
//!
//! This is just enough HTTP/2 for one call without arguments. A full client would need an async runtime. Nothing
//! depends on the call succeeding: see [`super::raft_reader`].

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use super::raft_rpc;
use crate::wrapper::deadline::read_before;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const FRAME_HEADER_SIZE: usize = 9;

/// HTTP/2's default limit for the payload of a frame. It has room for more than a hundred servers.
const MAX_FRAME_SIZE: usize = 16 * 1024;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;

// Frame flags.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A gRPC message without fields: no compression, and a length of 0.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

/// One call, on an HTTP/2 stream of its own.
struct Call {
    stream: u32,
    path: &'static str,
}

/// dkron 4.0.9 renamed the service, so both names are called at once. One of the calls fails.
const CALLS: [Call; 2] = [
    Call { stream: 1, path: "/types.v1.Dkron/RaftGetConfiguration" },
    Call { stream: 3, path: "/types.Dkron/RaftGetConfiguration" },
];

/// A server's Raft configuration and leader, as the server encoded them. It can only be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedConfiguration {
    /// Tells which of the two service names the server has.
    stream: u32,
    message: Vec<u8>,
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

/// # Errors
/// A socket error, or `InvalidData` if the server does not respond with a message.
pub fn fetch_raft_configuration(server: SocketAddr, deadline: Instant) -> io::Result<EncodedConfiguration> {
    let mut connection = raft_rpc::send(server, &encode_request(), deadline)?;
    let mut open_calls = CALLS.len();
    while open_calls > 0 {
        let Frame { kind, flags, stream, payload } = read_frame(&mut connection, deadline)?;
        match kind {
            DATA if is_whole_message(&payload) => return Ok(EncodedConfiguration { stream, message: payload }),
            DATA => break,
            HEADERS if flags & END_STREAM != 0 => open_calls -= 1,
            _ => {}
        }
    }
    Err(ErrorKind::InvalidData.into())
}

fn encode_request() -> Vec<u8> {
    let mut request = PREFACE.to_vec();
    append_frame(&mut request, SETTINGS, 0, 0, &[]);
    for Call { stream, path } in CALLS {
        let mut headers = Vec::new();
        append_header(&mut headers, ":method", "POST");
        append_header(&mut headers, ":scheme", "http");
        append_header(&mut headers, ":authority", "dkron");
        append_header(&mut headers, ":path", path);
        append_header(&mut headers, "content-type", "application/grpc");
        append_header(&mut headers, "te", "trailers");
        append_frame(&mut request, HEADERS, END_HEADERS, stream, &headers);
        append_frame(&mut request, DATA, END_STREAM, stream, EMPTY_MESSAGE);
    }
    request
}

/// Appends an HPACK "literal header field without indexing". Both strings must be shorter than 127 bytes.
fn append_header(block: &mut Vec<u8>, name: &str, value: &str) {
    block.push(0);
    for text in [name, value] {
        block.push(text.len().try_into().unwrap_or(0));
        block.extend(text.as_bytes());
    }
}

fn append_frame(bytes: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    bytes.extend(&(payload.len() as u64).to_be_bytes()[5..]);
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
}

fn read_frame(connection: &mut TcpStream, deadline: Instant) -> io::Result<Frame> {
    let mut header = [0; FRAME_HEADER_SIZE];
    fill(connection, &mut header, deadline)?;
    let [high, middle, low, kind, flags, stream @ ..] = header;
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    if length > MAX_FRAME_SIZE {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut payload = vec![0; length];
    fill(connection, &mut payload, deadline)?;
    Ok(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
}

fn fill(connection: &mut TcpStream, mut buffer: &mut [u8], deadline: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        match read_before(connection, buffer, deadline)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            length => buffer = &mut buffer[length..],
        }
    }
    Ok(())
}

/// Whether `payload` is exactly one gRPC message. A part of one could stay the same while the rest changes.
fn is_whole_message(payload: &[u8]) -> bool {
    let parts = payload.strip_prefix(&[0]).and_then(<[u8]>::split_first_chunk);
    parts.is_some_and(|(length, message)| u32::from_be_bytes(*length) as usize == message.len())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener};
    use std::thread;
    use std::time::Duration;

    use super::*;

    const MESSAGE: &[u8] = b"\0\0\0\0\x02\x10\x07";

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        append_frame(&mut bytes, kind, flags, stream, payload);
        bytes
    }

    /// Fetches from a server that sends `response` and then closes the connection.
    fn fetch_from(response: &[u8]) -> Result<EncodedConfiguration, ErrorKind> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().expect("a connection");
                stream.read_exact(&mut encode_request()).expect("the request");
                stream.write_all(response).expect("the response");
            });
            let deadline = Instant::now() + Duration::from_secs(20);
            fetch_raft_configuration(listener.local_addr().expect("its address"), deadline)
                .map_err(|error| error.kind())
        })
    }

    #[test]
    fn returns_the_message_of_the_call_that_succeeds() {
        let failed = frame(HEADERS, END_STREAM | END_HEADERS, 1, b"x");
        let succeeded = [frame(HEADERS, END_HEADERS, 3, b"x"), frame(DATA, 0, 3, MESSAGE)].concat();
        let response = [frame(SETTINGS, 0, 0, &[]), failed, succeeded].concat();
        assert_eq!(fetch_from(&response), Ok(EncodedConfiguration { stream: 3, message: MESSAGE.into() }));
    }

    #[test]
    fn anything_but_a_whole_message_is_an_error() {
        let both_failed = [1, 3].map(|stream| frame(HEADERS, END_STREAM | END_HEADERS, stream, b"x")).concat();
        for response in [both_failed.as_slice(), &frame(DATA, 0, 1, &MESSAGE[..6]), b"HTTP/1.1 400 Bad Request"] {
            assert_eq!(fetch_from(response), Err(ErrorKind::InvalidData));
        }
        assert_eq!(fetch_from(&frame(DATA, 0, 1, MESSAGE)[..12]), Err(ErrorKind::UnexpectedEof));
    }
}
