//! The calls of dkron's real gRPC API that dkron-ha makes, over HTTP/2 without TLS.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use hyper::{HeaderMap, Request, Response};
use prost::Message;
use prost_types::Timestamp;

use super::jobs::execution::Execution;
use super::jobs::job::Job;
use super::jobs::run;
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

/// dkron's protobuf message `Execution`.
#[derive(Clone, Message)]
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
    #[prost(uint32, tag = "6")]
    attempt: u32,
    #[prost(message, optional, tag = "7")]
    started_at: Option<Timestamp>,
    #[prost(message, optional, tag = "8")]
    finished_at: Option<Timestamp>,
}

/// dkron's protobuf message `GetActiveExecutionsResponse`. With one execution, it is also an `AgentRunStream`.
#[derive(Message)]
struct ExecutionsMessage {
    #[prost(message, repeated, tag = "1")]
    executions: Vec<ExecutionMessage>,
}

#[derive(Message)]
struct AgentRunMessage {
    #[prost(message, required, tag = "1")]
    job: JobMessage,
    #[prost(message, required, tag = "2")]
    execution: ExecutionMessage,
}

/// The fields of dkron's protobuf message `Job` that the executing node reads.
#[derive(Clone, Message)]
struct JobMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "17")]
    executor: String,
    #[prost(btree_map = "string, string", tag = "18")]
    executor_config: BTreeMap<String, String>,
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
            attempt: message.attempt,
        }
    }
}

impl From<&Execution> for ExecutionMessage {
    fn from(execution: &Execution) -> Self {
        let to_timestamp = |time: UnixNanos| Timestamp::from(UNIX_EPOCH + Duration::from_nanos(time));
        Self {
            job_name: execution.job_name.clone(),
            success: execution.success,
            output: execution.output.clone().into(),
            node_name: execution.node_name.clone(),
            group: execution.group.try_into().unwrap_or(0),
            attempt: execution.attempt,
            started_at: Some(to_timestamp(execution.started_at)),
            finished_at: Some(to_timestamp(execution.finished_at)),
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
    let response = Response::builder().header("content-type", "application/grpc");
    let agent_service = if node.version == MajorVersion::V3 { "types.Agent" } else { "types.v1.AgentService" };
    if head.uri.path() == format!("/{agent_service}/AgentRun") {
        let request = decode(&frame).ok_or("not an AgentRun request")?;
        return agent_run(node, request, responder.send_response(response.body(())?, false)?).await;
    }
    let result = tokio::task::spawn_blocking(move || call(&node, head.uri.path(), &frame)).await?;
    let message = match result {
        Ok(message) => message,
        Err(Status { code, message }) => {
            // A failed call has no body, and its status is in the headers.
            let response = response.header("grpc-status", u16::from(code)).header("grpc-message", message);
            responder.send_response(response.body(())?, true)?;
            return Ok(());
        }
    };
    let mut stream = responder.send_response(response.body(())?, false)?;
    send_message(&mut stream, &message)?;
    finish(stream)
}

/// Runs a job on this node, and reports its start and its result.
async fn agent_run(node: Arc<Node>, request: AgentRunMessage, mut stream: SendStream<Bytes>) -> Result<(), Failure> {
    let job = Job::for_executor(request.job.name, request.job.executor, request.job.executor_config);
    let mut execution = request.execution.into();
    run::mark_started(&node, &job, &mut execution);
    send_message(&mut stream, &encode_executions([&execution]))?;
    let execute = move || {
        run::execute(&node, &job, &mut execution);
        execution
    };
    let execution = tokio::task::spawn_blocking(execute).await?;
    send_message(&mut stream, &encode_executions([&execution]))?;
    finish(stream)
}

fn encode_executions<'a>(executions: impl IntoIterator<Item = &'a Execution>) -> Vec<u8> {
    ExecutionsMessage { executions: executions.into_iter().map(Into::into).collect() }.encode_to_vec()
}

fn send_message(stream: &mut SendStream<Bytes>, message: &[u8]) -> Result<(), Failure> {
    let length = u32::try_from(message.len())?.to_be_bytes();
    Ok(stream.send_data(Bytes::from([&[0], length.as_slice(), message].concat()), false)?)
}

fn finish(mut stream: SendStream<Bytes>) -> Result<(), Failure> {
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
    if method == "GetActiveExecutions" {
        return Ok(encode_executions(node.active_executions().values()));
    }
    if method == "ExecutionDone" {
        let request = decode::<ExecutionDoneMessage>(frame).ok_or_else(undecodable)?;
        let reply = rpc_server::handle_request(node, rpc::Request::ExecutionDone(request.execution.into()));
        return reply.map(|_| Vec::new()).map_err(|message| Status { code: CODE_UNKNOWN, message });
    }
    if method != "SetExecution" {
        let message = format!("unknown method {method} for service {service}");
        return Err(Status { code: CODE_UNIMPLEMENTED, message });
    }
    let message = decode::<ExecutionMessage>(frame).ok_or_else(undecodable)?;
    let reply = rpc_server::handle_request(node, rpc::Request::SetExecution(message.into()));
    reply.map(|_| Vec::new()).map_err(|message| Status { code: CODE_UNKNOWN, message })
}

fn undecodable() -> Status {
    Status { code: CODE_INTERNAL, message: "grpc: error unmarshalling request".to_owned() }
}

#[derive(Message)]
struct ExecutionDoneMessage {
    #[prost(message, required, tag = "1")]
    execution: ExecutionMessage,
}

/// Decodes a frame: a compression flag of 0, a 4-byte big-endian length, and a message of that length.
fn decode<M: Message + Default>(frame: &[u8]) -> Option<M> {
    let (length, message) = frame.strip_prefix(&[0])?.split_first_chunk()?;
    M::decode(message).ok().filter(|_| u32::from_be_bytes(*length) as usize == message.len())
}
