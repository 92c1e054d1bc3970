//! Calls dkron's gRPC API.
//!
//! This is just enough HTTP/2, without TLS, for one call on a connection. A full client would need an async runtime.
//! Dkron Pro requires TLS, so every caller has a way to do without the call.
//!
//! [`Call::start`] writes the whole request at once, on two streams: one for each name that dkron's service has had.
//! The client then only reads frames, and ignores all but the data and the end of each stream. [`fetch`] does both for
//! a method without arguments.

use std::io::{self, ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use crate::wrapper::sys::deadline::{DeadlineReader, send};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const FRAME_HEADER_SIZE: usize = 9;

/// HTTP/2's default limit for the payload of a frame.
const MAX_FRAME_SIZE: usize = 16 * 1024;

/// The limit for a response. It is announced as the flow control window, which then never has to be renewed.
const MAX_MESSAGE_SIZE: u32 = 8 << 20;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;

// Frame flags.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The identifier of the setting `SETTINGS_INITIAL_WINDOW_SIZE`.
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

/// A gRPC method. dkron 4.0.9 renamed its services, so both names are called at once, and one of the calls fails.
#[derive(Clone, Copy, Debug)]
pub struct GrpcMethod {
    path: &'static str,
    former_path: &'static str,
}

pub const RAFT_GET_CONFIGURATION: GrpcMethod =
    GrpcMethod { path: "/types.v1.Dkron/RaftGetConfiguration", former_path: "/types.Dkron/RaftGetConfiguration" };

pub const GET_ACTIVE_EXECUTIONS: GrpcMethod =
    GrpcMethod { path: "/types.v1.Dkron/GetActiveExecutions", former_path: "/types.Dkron/GetActiveExecutions" };

pub const EXECUTION_DONE: GrpcMethod =
    GrpcMethod { path: "/types.v1.Dkron/ExecutionDone", former_path: "/types.Dkron/ExecutionDone" };

pub const AGENT_RUN: GrpcMethod =
    GrpcMethod { path: "/types.v1.AgentService/AgentRun", former_path: "/types.Agent/AgentRun" };

/// A message as the server encoded it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// Tells which of the two service names the server has.
    pub(super) stream: u32,
    pub message: Vec<u8>,
}

/// A call in progress. Dropping it closes the connection.
pub struct Call {
    connection: DeadlineReader<TcpStream>,
    open_streams: usize,
}

struct Frame {
    kind: u8,
    stream: u32,
    payload: Vec<u8>,
}

/// Calls a method without arguments, and returns its response.
///
/// # Errors
/// A socket error, or `InvalidData` if the server does not respond with a message.
pub fn fetch(server: SocketAddr, method: GrpcMethod, deadline: Instant) -> io::Result<Encoded> {
    Call::start(server, method, &[], deadline)?.first_message(deadline)
}

impl Call {
    /// Sends `request`, which must fit into one frame.
    ///
    /// # Errors
    /// A socket error.
    pub fn start(server: SocketAddr, method: GrpcMethod, request: &[u8], deadline: Instant) -> io::Result<Self> {
        Ok(Self { connection: send(server, &encode_request(method, request), deadline)?, open_streams: 2 })
    }

    /// Waits for the first message of the response.
    ///
    /// # Errors
    /// A socket error, or `InvalidData` if the call ends without a message.
    pub fn first_message(&mut self, deadline: Instant) -> io::Result<Encoded> {
        let mut received = Vec::new();
        while self.open_streams > 0 && received.len() < MAX_MESSAGE_SIZE as usize {
            let Frame { kind, stream, payload } = self.read_frame(deadline)?;
            if kind == DATA {
                received.extend(payload);
            }
            if let Some(message) = whole_message(&received) {
                return Ok(Encoded { stream, message: message.to_vec() });
            }
        }
        Err(ErrorKind::InvalidData.into())
    }

    /// Waits until the server has ended the call, and discards its messages.
    ///
    /// # Errors
    /// A socket error.
    pub fn wait_for_end(&mut self, deadline: Instant) -> io::Result<()> {
        while self.open_streams > 0 {
            self.read_frame(deadline)?;
        }
        Ok(())
    }

    fn read_frame(&mut self, deadline: Instant) -> io::Result<Frame> {
        self.connection.deadline = deadline;
        let mut header = [0; FRAME_HEADER_SIZE];
        fill(&mut self.connection, &mut header)?;
        let [high, middle, low, kind, flags, stream @ ..] = header;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_FRAME_SIZE {
            return Err(ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        fill(&mut self.connection, &mut payload)?;
        // gRPC ends a stream with a frame of headers, which carries the status.
        if kind == HEADERS && flags & END_STREAM != 0 {
            self.open_streams -= 1;
        }
        Ok(Frame { kind, stream: u32::from_be_bytes(stream), payload })
    }
}

fn encode_request(method: GrpcMethod, message: &[u8]) -> Vec<u8> {
    let mut request = PREFACE.to_vec();
    let window = MAX_MESSAGE_SIZE.to_be_bytes();
    append_frame(&mut request, SETTINGS, 0, 0, &[INITIAL_WINDOW_SIZE.as_slice(), &window].concat());
    append_frame(&mut request, WINDOW_UPDATE, 0, 0, &window);
    // A gRPC message starts with one byte that says whether it is compressed, and four with its length.
    let message = [&(message.len() as u64).to_be_bytes()[3..], message].concat();
    for (stream, path) in [(1, method.path), (3, method.former_path)] {
        let mut headers = Vec::new();
        append_header(&mut headers, ":method", "POST");
        append_header(&mut headers, ":scheme", "http");
        append_header(&mut headers, ":authority", "dkron");
        append_header(&mut headers, ":path", path);
        append_header(&mut headers, "content-type", "application/grpc");
        append_header(&mut headers, "te", "trailers");
        append_frame(&mut request, HEADERS, END_HEADERS, stream, &headers);
        append_frame(&mut request, DATA, END_STREAM, stream, &message);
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
    // A frame's length has three bytes.
    let [.., high, middle, low] = payload.len().to_be_bytes();
    bytes.extend([high, middle, low]);
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
}

/// Like `read_exact`, without its obscure text for a connection that was closed.
fn fill(connection: &mut impl Read, buffer: &mut [u8]) -> io::Result<()> {
    connection
        .read_exact(buffer)
        .map_err(|it| if it.kind() == ErrorKind::UnexpectedEof { it.kind().into() } else { it })
}

/// Returns the first gRPC message in `received`, once all of it has arrived.
fn whole_message(received: &[u8]) -> Option<&[u8]> {
    let (length, rest) = received.strip_prefix(&[0])?.split_first_chunk()?;
    rest.get(..u32::from_be_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use super::*;
    use crate::wrapper::dkron::mocks::exchange;

    const MESSAGE: &[u8] = b"\0\0\0\0\x02\x10\x07";

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        append_frame(&mut bytes, kind, flags, stream, payload);
        bytes
    }

    /// Fetches from a server that sends `response` and then closes the connection.
    fn fetch_from(response: &[u8]) -> Result<Encoded, ErrorKind> {
        let respond = |mut stream: TcpStream| stream.write_all(response).expect("the response");
        let call = |server| fetch(server, RAFT_GET_CONFIGURATION, Instant::now() + Duration::from_secs(20));
        exchange(&encode_request(RAFT_GET_CONFIGURATION, &[]), respond, call).map_err(|error| error.kind())
    }

    #[test]
    fn returns_the_message_of_the_call_that_succeeds() {
        let failed = frame(HEADERS, END_STREAM | END_HEADERS, 1, b"x");
        let parts = [frame(DATA, 0, 3, &MESSAGE[..3]), frame(DATA, 0, 3, &MESSAGE[3..])].concat();
        let response = [frame(SETTINGS, 0, 0, &[]), failed, frame(HEADERS, END_HEADERS, 3, b"x"), parts].concat();
        assert_eq!(fetch_from(&response), Ok(Encoded { stream: 3, message: MESSAGE[5..].into() }));
    }

    #[test]
    fn anything_but_a_whole_message_is_an_error() {
        let both_failed = [1, 3].map(|stream| frame(HEADERS, END_STREAM | END_HEADERS, stream, b"x")).concat();
        let cut_short = [frame(DATA, 0, 1, &MESSAGE[..6]), both_failed.clone()].concat();
        for response in [both_failed.as_slice(), &cut_short, b"HTTP/1.1 400 Bad Request"] {
            assert_eq!(fetch_from(response), Err(ErrorKind::InvalidData));
        }
        assert_eq!(fetch_from(&frame(DATA, 0, 1, MESSAGE)[..12]), Err(ErrorKind::UnexpectedEof));
    }
}
