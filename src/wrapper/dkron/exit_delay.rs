//! Keeps a dkron agent from exiting until it has left Serf.
//!
//! On SIGTERM, dkron starts to leave in the background, and exits as soon as no job is running. An idle agent is gone
//! before it has sent anything, so the leader keeps choosing it until Serf declares it failed, and those runs are lost.
//!
//! The wrapper therefore dispatches a run of its own to the agent: an HTTP request to the wrapper, which is answered when
//! the leave is complete. No server is involved, so the run is not recorded anywhere.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use prost::Message;

use super::grpc::{self, Call};
use super::local::accepts_connections;
use crate::common::dkron_proto::Execution;
use crate::common::names::EXIT_DELAY_JOB;
use crate::wrapper::sys::deadline::time_left;

/// How long dkron may take to start the run.
const START_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long the run waits for the leave, which normally takes 1.5 s. dkron looks for running jobs once a second, so it
/// exits within 4 s in any case.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(3500);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// dkron's protobuf message `AgentRunRequest`.
#[derive(Message)]
struct AgentRunRequest {
    #[prost(message, required, tag = "1")]
    job: DelayJob,
    #[prost(message, required, tag = "2")]
    execution: Execution,
}

#[derive(Clone, Message)]
struct DelayJob {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "17")]
    executor: String,
    #[prost(btree_map = "string, string", tag = "18")]
    executor_config: BTreeMap<String, String>,
}

/// A run that keeps the agent from exiting.
pub struct ExitDelay {
    call: Call,
    /// The connection on which dkron's HTTP executor waits for a response.
    request: TcpStream,
}

impl ExitDelay {
    /// Starts the run on the agent whose gRPC port is at `agent`, and returns once it is executing.
    ///
    /// # Errors
    /// The agent cannot be reached, requires TLS, or has no HTTP executor.
    pub fn start(agent: SocketAddr) -> io::Result<Self> {
        let deadline = Instant::now() + START_TIMEOUT;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let config = [("method", "GET".to_owned()), ("url", format!("http://{}/", listener.local_addr()?))];
        let executor_config = config.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let request = AgentRunRequest {
            job: DelayJob { name: EXIT_DELAY_JOB.into(), executor: "http".into(), executor_config },
            execution: Execution { job_name: EXIT_DELAY_JOB.into(), ..Execution::default() },
        };
        let mut call = Call::start(agent, grpc::AGENT_RUN, &request.encode_to_vec(), deadline)?;
        call.first_message(deadline)?;
        loop {
            match listener.accept() {
                Ok((request, _)) => return Ok(Self { call, request }),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    thread::sleep(POLL_INTERVAL.min(time_left(deadline)?));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Ends the run once the agent's Serf port at `serf` has closed, which is the last step of its leave.
    pub fn end_after_leave(mut self, serf: SocketAddr) {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        while Instant::now() < deadline && accepts_connections(serf) {
            thread::sleep(POLL_INTERVAL);
        }
        // The run also ends if the response is lost, when the connection closes.
        let _ = self.request.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        // If the call were closed early, dkron would send the result to a server.
        let _ = self.call.wait_for_end(Instant::now() + START_TIMEOUT);
    }
}
