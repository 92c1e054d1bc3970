//! Runs the slow actions of a server's state machine, each on a worker thread, and delivers the results as inputs.
//!
//! If a thread cannot be spawned, no result is delivered, and the state machine repeats the action later.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use super::before_leave::wait_for_sidecar;
use crate::common::clock;
use crate::common::moment::Moment;
use crate::common::protocol::leave_request::LeaveRequest;
use crate::common::protocol::state::Name;
use crate::wrapper::dkron::local::{LocalDkron, stringify_error};
use crate::wrapper::dkron::raft_reader::RaftReader;
use crate::wrapper::dkron::runs::RunLister;
use crate::wrapper::dkron::{api, grpc, leadership_transfer, log_position, raft_output};
use crate::wrapper::model::RequestResult;
use crate::wrapper::polling::InputSender;
use crate::wrapper::process::dkron_cli::{self, CliOutput};
use crate::wrapper::server::{DkronVersion, Input, JOB_LIST_TIMEOUT, PROBE_TIMEOUT};
use crate::wrapper::settings::command::parse_generation;
use crate::wrapper::sys::threads;

/// The timeout for `/v1/leave`. It is longer than the 11 s after which dkron itself gives up on leaving.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for listing the job runs. It allows for `/v1/busy`, for which dkron queries every other server.
const RUNS_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for a leadership transfer request. It is short, because a follower responds immediately or not at all.
const TRANSFER_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for reading one server's Raft term and last log index. Raft responds within milliseconds, unless it is
/// writing to a slow disk.
const LOG_POSITION_TIMEOUT: Duration = Duration::from_millis(400);

/// The timeout for the gRPC call that shows whether a Raft configuration has changed. It is short, because it delays the
/// reading that follows a timeout.
const RAFT_CHECK_TIMEOUT: Duration = Duration::from_millis(250);

/// The timeout for connecting to an agent. It allows for one lost packet.
const AGENT_PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

pub struct Requests {
    raft_reader: Arc<RaftReader>,
    dkron: Arc<LocalDkron>,
    runs: Arc<RunLister>,
    send_input: InputSender,
}

impl Requests {
    /// `node` and `rpc_address` are the node name and the gRPC address of the local dkron.
    pub fn new(dkron: Arc<LocalDkron>, node: Name, rpc_address: Option<SocketAddr>, send_input: InputSender) -> Self {
        // A dkron that needs the sidecar's proxy may use TLS for gRPC too, and would log each call as an error.
        let runs = Arc::new(RunLister::new(node, rpc_address.filter(|_| dkron.api_proxy().is_none())));
        Self { raft_reader: Arc::default(), dkron, runs, send_input }
    }

    /// Reads the Raft term and last log index of each of these servers, one after another.
    pub fn read_log_positions(&self, servers: Vec<SocketAddr>) {
        let read = |server| log_position::read(server, LOG_POSITION_TIMEOUT).ok();
        self.spawn(move || Input::LogPositions(servers.into_iter().filter_map(read).collect()));
    }

    /// Asks the follower at `target` to become the leader.
    pub fn transfer_leadership(&self, target: SocketAddr) {
        self.spawn(move || {
            let outcome = leadership_transfer::transfer_leadership(target, TRANSFER_REQUEST_TIMEOUT);
            Input::TransferRequested(target, stringify_error(outcome))
        });
    }

    /// Makes the local dkron leave the cluster. A leader first sends `request` to its sidecar at `socket`.
    pub fn leave(&self, socket: PathBuf, request: Option<LeaveRequest>) {
        let dkron = Arc::clone(&self.dkron);
        self.spawn(move || {
            if let Some(request) = request {
                wait_for_sidecar(&socket, request);
            }
            Input::Left(dkron.leave(LEAVE_TIMEOUT))
        });
    }

    /// Lists the job runs that this server has dispatched. `led_until` is the last moment at which it was the leader.
    pub fn list_runs(&self, led_until: Moment) {
        let api = self.dkron.preferred_endpoint();
        let runs = Arc::clone(&self.runs);
        // Convert `led_until` from a monotonic `Moment` to wall-clock time, in which dkron reports its dispatches.
        let age = clock::now().at.since(led_until);
        let led_until = SystemTime::now() - age;
        self.spawn(move || {
            Input::RunsListed(stringify_error(runs.list(&api, led_until, Instant::now() + RUNS_TIMEOUT)))
        });
    }

    /// Finds out whether an agent that has left Serf is still running.
    pub fn probe_agent(&self, address: SocketAddr) {
        self.spawn(move || {
            let is_listening = TcpStream::connect_timeout(&address, AGENT_PROBE_TIMEOUT).is_ok();
            Input::AgentProbed { address, is_listening }
        });
    }

    /// Sums up the jobs of the local dkron, and then those of the leader, whose HTTP API is at `leader`.
    pub fn compare_jobs(&self, leader: SocketAddr) {
        let local = self.dkron.preferred_endpoint();
        // The sidecar's proxy does not forward this request, because a job could use it to read all other jobs.
        let is_plain = self.dkron.api_proxy().is_none();
        let fetch = move |endpoint| {
            if is_plain {
                stringify_error(api::fetch_job_totals(&endpoint, Instant::now() + JOB_LIST_TIMEOUT))
            } else {
                Err("dkron's API needs TLS or credentials".into())
            }
        };
        self.spawn(move || Input::JobsCompared { local: fetch(local), leader: fetch(leader.into()) });
    }

    /// Sends one liveness probe to the local dkron.
    pub fn probe(&self, has_jobs: bool) {
        let dkron = Arc::clone(&self.dkron);
        self.spawn(move || Input::Probed { timed_out: dkron.probe_times_out(PROBE_TIMEOUT), has_jobs });
    }

    /// Reads the Raft configuration of the server at `server`.
    pub fn list_peers(&self, executable: Option<PathBuf>, server: SocketAddr) {
        let reader = Arc::clone(&self.raft_reader);
        let is_plain = self.dkron.api_proxy().is_none();
        let fetch_encoded = move || {
            let deadline = Instant::now() + RAFT_CHECK_TIMEOUT;
            is_plain.then(|| grpc::fetch(server, grpc::RAFT_GET_CONFIGURATION, deadline).ok()).flatten()
        };
        let run_command = move || {
            let output = run_dkron(executable.as_deref(), &["raft", "list-peers", "--rpc-addr", &server.to_string()])?;
            raft_output::parse_list_peers(output.exit.code(), &output.stdout, &output.stderr)
        };
        self.spawn(move || Input::RaftListed(server, reader.read(server, fetch_encoded, run_command)));
    }

    /// Asks the leader to remove the server `id` from the Raft configuration.
    pub fn remove_peer(&self, executable: Option<PathBuf>, leader: SocketAddr, id: Name, must_be_committed: bool) {
        self.spawn(move || {
            let args = ["raft", "remove-peer", "--rpc-addr", &leader.to_string(), "--peer-id", &id];
            let result = run_dkron(executable.as_deref(), &args).and_then(|output| {
                raft_output::parse_remove_peer(output.exit.code(), &output.stderr, must_be_committed)
            });
            Input::PeerRemoved(id, result)
        });
    }

    /// Detects dkron's major version in the background.
    pub fn detect_version(&self, executable: Option<PathBuf>) {
        self.spawn(move || read_dkron_version(executable.as_deref()).map_or(Input::Tick, Input::DkronVersion));
    }

    fn spawn(&self, request: impl FnOnce() -> Input + Send + 'static) {
        let send_input = Arc::clone(&self.send_input);
        drop(threads::run_task(Box::new(move || send_input(request()))));
    }
}

/// Runs `dkron version`, which blocks for about as long as dkron takes to start. Returns `None` if it cannot be run.
pub fn read_dkron_version(executable: Option<&Path>) -> Option<DkronVersion> {
    let output = run_dkron(executable, &["version"]).ok()?;
    Some(parse_generation(&(output.stdout + &output.stderr)))
}

fn run_dkron(executable: Option<&Path>, args: &[&str]) -> RequestResult<CliOutput> {
    let executable = executable.ok_or("the dkron executable was not found")?;
    dkron_cli::run(executable, args, &BTreeMap::new()).map_err(|error| error.to_string().into())
}
