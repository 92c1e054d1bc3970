//! Gives the leader a failure as the result of a run that is about to be stopped.
//!
//! dkron retries a killed run, and starts the children of one that exits with 0 on SIGTERM. But since 4.2 it ignores a
//! result if it has stored one that ends later. So the failure ends in the future, and counts as the last attempt.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use prost::Message;

use crate::common::dkron_proto::{Execution, Timestamp};
use crate::common::protocol::stop_runs::{RunToStop, StopRequest, mark_as_stopped};
use crate::wrapper::dkron::grpc::{self, Call};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

const NANOS_PER_SECOND: i64 = 1_000_000_000;

#[derive(Message)]
struct ExecutionDoneRequest {
    #[prost(message, required, tag = "1")]
    execution: Execution,
}

/// `ends_at` is in Unix nanoseconds.
pub fn fail(leader: SocketAddr, request: &StopRequest, run: &RunToStop, ends_at: i64) -> io::Result<()> {
    let note = format!("dkron-ha jobs stop has ended attempt {}. Of its output, dkron keeps only this:", run.attempt);
    let end = to_timestamp(ends_at);
    let execution = Execution {
        job_name: request.job.clone(),
        success: false,
        output: format!("{note}\n{}", run.last_output).into_bytes(),
        node_name: request.node.clone(),
        group: run.group,
        attempt: run.attempt.max(request.retries.saturating_add(1)),
        started_at: Some(to_timestamp(run.started_at)),
        finished_at: Some(Timestamp { nanos: mark_as_stopped(end.nanos), ..end }),
    };
    let message = ExecutionDoneRequest { execution }.encode_to_vec();
    let send = || {
        let deadline = Instant::now() + CALL_TIMEOUT;
        Call::start(leader, grpc::EXECUTION_DONE, &message, deadline)?.first_message(deadline).map(drop)
    };
    // The call also fails if a notification does, after the result has been stored. The second call then succeeds.
    send().or_else(|_| send())
}

fn to_timestamp(nanos: i64) -> Timestamp {
    Timestamp { seconds: nanos / NANOS_PER_SECOND, nanos: (nanos % NANOS_PER_SECOND).try_into().unwrap_or(0) }
}
