//! Closes an execution with the gRPC call `SetExecution`, for which dkron's HTTP API has no equivalent.
//!
//! Unlike `ExecutionDone`, this call starts no retries, child jobs or notifications, and changes no counters.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, TE};
use hyper::{HeaderMap, Request};
use k8s_openapi::jiff;
use prost::Message;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::DkronError;
use super::types::Execution;
use crate::common::dkron_proto::{Execution as ExecutionMessage, Timestamp};

const SET_EXECUTION: &str = "/types.v1.Dkron/SetExecution";

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

type CallResult = Result<(), Box<dyn Error + Send + Sync>>;

/// Records `execution` as failed, with `output`. `address` must be the leader's: dkron 4.0.9 exits if it receives this
/// call as a follower.
///
/// The end time is set to the start time. Of two versions of an execution, dkron keeps the one that ends later, so the
/// run's real result wins whether it arrives before or after this call. An execution that dkron has given up keeps its
/// end time, and only gets the new output.
///
/// # Errors
/// Fails if dkron cannot be reached, requires TLS, or rejects the call.
pub async fn close_execution(address: SocketAddr, execution: &Execution, output: &str) -> Result<(), DkronError> {
    let time = |time: jiff::Timestamp| Timestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() };
    let given_up_at = execution.given_up.and(execution.ended_at());
    let message = ExecutionMessage {
        job_name: execution.job_name.clone(),
        success: false,
        output: output.into(),
        node_name: execution.node_name.clone(),
        group: execution.group,
        attempt: execution.attempt,
        started_at: Some(time(execution.started_at)),
        finished_at: Some(time(given_up_at.unwrap_or(execution.started_at))),
    };
    let result = timeout(CALL_TIMEOUT, call(address, &message)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    result.map_err(|error| DkronError::Failed(format!("the gRPC call to {address} failed: {error}")))
}

async fn call(address: SocketAddr, message: &ExecutionMessage) -> CallResult {
    let (client, connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
    // The task ends when the client and its stream have been dropped.
    tokio::spawn(connection);
    let request = Request::post(format!("http://{address}{SET_EXECUTION}"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(())?;
    // A gRPC message starts with one byte that says whether it is compressed, and four with its length.
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.encoded_len())?.to_be_bytes());
    message.encode(&mut frame)?;
    let (response, mut stream) = client.ready().await?.send_request(request, false)?;
    stream.send_data(frame.into(), true)?;

    let (head, mut body) = response.await?.into_parts();
    while body.data().await.transpose()?.is_some() {}
    // A call that fails at once has its status in the headers, and no trailers.
    check_status(&body.trailers().await?.unwrap_or(head.headers))
}

fn check_status(headers: &HeaderMap) -> CallResult {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        Some(status) => Err(format!("status {status}: {}", text("grpc-message").unwrap_or_default()).into()),
        None => Err("the response has no gRPC status".into()),
    }
}
