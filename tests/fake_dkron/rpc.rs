//! The messages and the client for the RPC port, on which real dkron serves both gRPC and Raft.

use std::net::TcpStream;
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::jobs::execution::Execution;
use super::jobs::job::Job;
use super::raft::message::{AppendRequest, VoteRequest};
use super::wire;

/// How long dkron's gRPC client tries to connect.
pub const GRPC_DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A call to another node. Each call gets one [`Reply`], except `AgentRun`, which gets two.
#[derive(Serialize, Deserialize)]
pub enum Request {
    AppendEntries(AppendRequest),
    Vote(VoteRequest),
    GetRaftConfiguration,
    RemovePeer(String),
    Leave,
    SetJob(Job),
    DeleteJob(String),
    DeleteExecutions(String),
    RunJob(String),
    GetActiveExecutions,
    /// Runs a job on the called node, which replies when the execution starts and again when it finishes.
    AgentRun {
        job: Job,
        execution: Execution,
    },
    ExecutionDone(Execution),
    SetExecution(Execution),
}

/// The result of a call: a JSON value, or dkron's error message.
pub type Reply = Result<Value, String>;

/// One row of `dkron raft list-peers`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RaftPeer {
    pub node: String,
    pub id: String,
    pub address: String,
    pub is_leader: bool,
}

/// Dials `address` once and makes a call. There is no timeout for the reply.
///
/// # Errors
/// Fails if the connection fails, or if the called node returns an error.
pub fn call<T: DeserializeOwned>(address: &str, request: &Request, dial_timeout: Duration) -> io::Result<T> {
    round_trip(&mut wire::dial(address, dial_timeout)?, request)
}

/// Makes a call on an open connection.
///
/// # Errors
/// Fails if the connection fails, or if the called node returns an error.
pub fn round_trip<T: DeserializeOwned>(stream: &mut TcpStream, request: &Request) -> io::Result<T> {
    wire::send(stream, request)?;
    let value = wire::receive::<Reply>(stream)?.map_err(io::Error::other)?;
    Ok(serde_json::from_value(value)?)
}

/// Connects like dkron's gRPC client, which retries failed attempts until [`GRPC_DIAL_TIMEOUT`] has passed.
///
/// # Errors
/// Returns gRPC's message if `address` is empty or the timeout expires.
pub fn dial_with_retries(address: &str) -> Result<TcpStream, String> {
    let deadline = Instant::now() + GRPC_DIAL_TIMEOUT;
    if address.is_empty() {
        return Err("failed to exit idle mode: passthrough: received empty target in Build()".to_owned());
    }
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Err("context deadline exceeded".to_owned());
        }
        match wire::dial(address, remaining) {
            Ok(stream) => return Ok(stream),
            Err(_) => thread::sleep(Duration::from_millis(100).min(remaining)),
        }
    }
}

/// Makes a call that real dkron makes over gRPC, with the same dial retries and error messages.
///
/// # Errors
/// Fails if the connection fails, or if the called node returns an error.
pub fn call_grpc<T: DeserializeOwned>(address: &str, request: &Request) -> Result<T, GrpcError> {
    let mut stream = dial_with_retries(address).map_err(GrpcError::Dial)?;
    let reply = wire::send(&mut stream, request).and_then(|()| wire::receive::<Reply>(&mut stream));
    match reply {
        Ok(Ok(value)) => serde_json::from_value(value).map_err(|error| GrpcError::Remote(error.to_string())),
        Ok(Err(message)) => Err(GrpcError::Remote(message)),
        Err(error) => Err(GrpcError::Disconnected(error.to_string())),
    }
}

/// Why [`call_grpc`] failed. `Display` formats the error as gRPC would.
#[derive(Debug)]
pub enum GrpcError {
    /// No connection could be made.
    Dial(String),
    /// The called node returned an error, or a value of the wrong type.
    Remote(String),
    /// The connection closed before the reply arrived.
    Disconnected(String),
}

impl GrpcError {
    /// The message without gRPC's `rpc error: …` prefix.
    pub fn into_message(self) -> String {
        match self {
            Self::Dial(message) | Self::Remote(message) | Self::Disconnected(message) => message,
        }
    }
}

impl fmt::Display for GrpcError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dial(message) => formatter.write_str(message),
            Self::Remote(message) => write!(formatter, "rpc error: code = Unknown desc = {message}"),
            Self::Disconnected(message) => write!(formatter, "rpc error: code = Unavailable desc = {message}"),
        }
    }
}
