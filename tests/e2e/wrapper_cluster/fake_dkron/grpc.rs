//! The calls of dkron's real gRPC API that dkron-ha makes: `SetExecution` and `RaftGetConfiguration`, over HTTP/2
//! without TLS.

use std::error::Error;
use std::net::TcpStream;
use std::sync::Arc;

use axum::body::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use hyper::{HeaderMap, Request, Response};
use prost::Message;
use prost_types::Timestamp;

use super::jobs::execution::Execution;
use super::node::Node;
use super::rpc::RaftPeer;
use super::time::{NANOS_PER_SECOND, UnixNanos};
use super::version::MajorVersion;
use super::{rpc, rpc_server};

/// The first byte of HTTP/2's connection preface, `PRI * HTTP/2.0`.
pub const FIRST_BYTE: u8 = b'P';

const CODE_UNKNOWN: u8 = 2;
const CODE_UNIMPLEMENTED: u8 = 12;
const CODE_INTERNAL: u8 = 13;

type Failure = Box<dyn Error + Send + Sync>;

/// The status of a failed call.
struct Status {
    code: u8,
    message: String,
}

/// dkron's protobuf message `Execution`, without `attempt`, because the fake does not retry jobs.
#[derive(Message)]
struct ExecutionMessage {
    #[prost(string, tag = "1")]
    job_name: String,
    #[prost(bool, tag = "2")]
    success: bool,
    #[prost(bytes = "vec", tag = "3")]
    output: Vec<u8>,
    #[prost(string, tag = "4")]
    node_name: String,
    #[prost(int64, tag = "5")]
    group: i64,
    #[prost(message, optional, tag = "7")]
    started_at: Option<Timestamp>,
    #[prost(message, optional, tag = "8")]
    finished_at: Option<Timestamp>,
}

/// dkron's protobuf message `RaftGetConfigurationResponse`, without `index`, which Raft leaves at 0.
#[derive(Message)]
struct RaftConfigurationMessage {
    #[prost(message, repeated, tag = "1")]
    servers: Vec<RaftServerMessage>,
}

#[derive(Message)]
struct RaftServerMessage {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    node: String,
    #[prost(string, tag = "3")]
    address: String,
    #[prost(bool, tag = "4")]
    leader: bool,
    #[prost(bool, tag = "5")]
    voter: bool,
}

impl From<RaftPeer> for RaftServerMessage {
    fn from(peer: RaftPeer) -> Self {
        Self { id: peer.id, node: peer.node, address: peer.address, leader: peer.is_leader, voter: true }
    }
}

impl From<ExecutionMessage> for Execution {
    fn from(message: ExecutionMessage) -> Self {
        Self {
            job_name: message.job_name,
            started_at: message.started_at.and_then(to_unix_nanos).unwrap_or(0),
            finished_at: message.finished_at.and_then(to_unix_nanos).unwrap_or(0),
            success: message.success,
            output: String::from_utf8_lossy(&message.output).into_owned(),
            node_name: message.node_name,
            group: message.group.try_into().unwrap_or(0),
        }
    }
}

/// Returns `None` for a time before 1970, such as Go's zero time.
fn to_unix_nanos(timestamp: Timestamp) -> Option<UnixNanos> {
    let seconds = u64::try_from(timestamp.seconds).ok()?;
    seconds.checked_mul(NANOS_PER_SECOND)?.checked_add(timestamp.nanos.try_into().ok()?)
}

/// Serves gRPC calls until the connection closes.
///
/// # Errors
/// Fails if the connection breaks or does not speak HTTP/2.
pub fn serve(node: &Arc<Node>, stream: TcpStream) -> Result<(), Failure> {
    stream.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let mut connection = h2::server::handshake(tokio::net::TcpStream::from_std(stream)?).await?;
        while let Some(call) = connection.accept().await {
            let (request, responder) = call?;
            tokio::spawn(handle_call(Arc::clone(node), request, responder));
        }
        Ok(())
    })
}

async fn handle_call(
    node: Arc<Node>,
    request: Request<RecvStream>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), Failure> {
    let (head, mut body) = request.into_parts();
    // dkron selects the protocol of a connection by this header, and passes any other connection to Raft.
    if head.headers.get("content-type").is_none_or(|value| value != "application/grpc") {
        return Err("not a gRPC request".into());
    }
    let mut frame = Vec::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk?;
        body.flow_control().release_capacity(chunk.len())?;
        frame.extend(chunk);
    }
    let result = tokio::task::spawn_blocking(move || call(&node, head.uri.path(), &frame)).await?;
    let response = Response::builder().header("content-type", "application/grpc");
    let message = match result {
        Ok(message) => message,
        Err(Status { code, message }) => {
            // A failed call has no body, and its status is in the headers.
            let response = response.header("grpc-status", u16::from(code)).header("grpc-message", message);
            responder.send_response(response.body(())?, true)?;
            return Ok(());
        }
    };
    let length = u32::try_from(message.len())?.to_be_bytes();
    let mut stream = responder.send_response(response.body(())?, false)?;
    stream.send_data(Bytes::from([&[0], length.as_slice(), &message].concat()), false)?;
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    Ok(stream.send_trailers(trailers)?)
}

/// Returns the encoded response.
fn call(node: &Arc<Node>, path: &str, frame: &[u8]) -> Result<Vec<u8>, Status> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    let own_service = if node.version == MajorVersion::V3 { "types.Dkron" } else { "types.v1.Dkron" };
    if service != own_service || !node.settings.is_server {
        return Err(Status { code: CODE_UNIMPLEMENTED, message: format!("unknown service {service}") });
    }
    if method == "RaftGetConfiguration" {
        let servers = node.raft_peers().into_iter().map(Into::into).collect();
        return Ok(RaftConfigurationMessage { servers }.encode_to_vec());
    }
    if method != "SetExecution" {
        let message = format!("unknown method {method} for service {service}");
        return Err(Status { code: CODE_UNIMPLEMENTED, message });
    }
    let message = decode(frame)
        .ok_or_else(|| Status { code: CODE_INTERNAL, message: "grpc: error unmarshalling request".to_owned() })?;
    let reply = rpc_server::handle_request(node, rpc::Request::SetExecution(message.into()));
    reply.map(|_| Vec::new()).map_err(|message| Status { code: CODE_UNKNOWN, message })
}

/// Decodes a frame: a compression flag of 0, a 4-byte big-endian length, and a message of that length.
fn decode(frame: &[u8]) -> Option<ExecutionMessage> {
    let (length, message) = frame.strip_prefix(&[0])?.split_first_chunk()?;
    ExecutionMessage::decode(message).ok().filter(|_| u32::from_be_bytes(*length) as usize == message.len())
}
