//! A run that the wrapper dispatches to the dkron in its own pod: an HTTP request to the wrapper, which lasts until the
//! wrapper answers it. No server is involved, so the run is not recorded anywhere.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use prost::Message;

use super::grpc::{self, Call};
use crate::common::dkron_proto::Execution;
use crate::wrapper::sys::deadline::time_left;

/// How long dkron may take to start the run.
const START_TIMEOUT: Duration = Duration::from_millis(1500);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// dkron counts its runs by their group, so two with the same one would count as ended together.
static NEXT_GROUP: AtomicI64 = AtomicI64::new(0);

/// dkron's protobuf message `AgentRunRequest`.
#[derive(Message)]
struct AgentRunRequest {
    #[prost(message, required, tag = "1")]
    job: Job,
    #[prost(message, required, tag = "2")]
    execution: Execution,
}

#[derive(Clone, Message)]
struct Job {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "17")]
    executor: String,
    #[prost(btree_map = "string, string", tag = "18")]
    executor_config: BTreeMap<String, String>,
}

pub struct OwnRun {
    call: Call,
    /// The connection on which dkron's HTTP executor waits for a response.
    request: TcpStream,
}

impl OwnRun {
    /// Starts a run of the job `name` on the node whose gRPC port is at `node`, and returns once it is executing.
    ///
    /// # Errors
    /// The node cannot be reached, requires TLS, or has no HTTP executor.
    pub fn start(node: SocketAddr, name: &str) -> io::Result<Self> {
        let deadline = Instant::now() + START_TIMEOUT;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let config = [("method", "GET".to_owned()), ("url", format!("http://{}/", listener.local_addr()?))];
        let executor_config = config.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let group = NEXT_GROUP.fetch_add(1, Ordering::Relaxed);
        let request = AgentRunRequest {
            job: Job { name: name.into(), executor: "http".into(), executor_config },
            execution: Execution { job_name: name.into(), group, ..Execution::default() },
        };
        let mut call = Call::start(node, grpc::AGENT_RUN, &request.encode_to_vec(), deadline)?;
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

    /// Ends the run, and waits until dkron has finished with it.
    pub fn end(mut self) {
        // The run also ends if the response is lost, when the connection closes.
        let _ = self.request.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        // If the call were closed early, dkron would send the result to a server.
        let _ = self.call.wait_for_end(Instant::now() + START_TIMEOUT);
    }
}
