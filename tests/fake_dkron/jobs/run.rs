//! Runs a job and records its executions.
//!
//! The leader dispatches the job to each target node with an `AgentRun` call. The target node runs the job and reports
//! its start and its result on that connection. The dispatching server forwards both reports to the current leader,
//! which may be a different server by then.

use std::io::{self, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::execution::Execution;
use super::job::Job;
use super::plugin::JobResult;
use super::plugin_socket::{self, PluginSocket};
use super::store::Command;
use crate::member::{Member, Status};
use crate::node::Node;
use crate::rpc::{self, GrpcError, Reply, Request};
use crate::time;
use crate::version::MajorVersion;
use crate::wire;

pub const BROKEN_STREAM_ERROR: &str = "grpc: Error on execution streaming, agent connection was abruptly terminated";

/// Runs a job that its schedule or its parent job has triggered, unless it is inactive or its concurrency policy
/// forbids that. Logs any error.
pub fn run_due_job(node: &Arc<Node>, job: &Job) {
    if !job.is_active() {
        return;
    }
    if job.forbids_concurrency() {
        let Some(active) = fetch_active_executions(node) else {
            return node
                .log
                .error("job: Error querying for active executions", &[("error", "context deadline exceeded")]);
        };
        let is_stored = node.raft().is_some_and(|raft| raft.core().store.has_unfinished_execution(&job.name));
        if is_stored || active.iter().any(|execution| execution.job_name == job.name) {
            return node.log.info("job: Skipping concurrent execution", &[("job", &job.name)]);
        }
    }
    if let Err(error) = run_job(node, &Execution::new(&job.name)) {
        node.log.error("job: Error running job", &[("error", &error)]);
    }
}

/// The unfinished executions that the alive servers have dispatched, or `None` if one of the servers does not answer.
pub fn fetch_active_executions(node: &Node) -> Option<Vec<Execution>> {
    let mut executions = Vec::new();
    for server in node.alive_servers() {
        let reply = rpc::call_grpc::<Vec<Execution>>(&server.raft_address(), &Request::GetActiveExecutions);
        executions.extend(reply.ok()?);
    }
    Some(executions)
}

/// Runs a job on its target nodes, or a retry on the node of the previous attempt, and waits for all of its executions to finish.
///
/// # Errors
/// Returns dkron's message if the job is unknown, cannot be stored or has no target nodes. A failed execution is not an
/// error.
pub fn run_job(node: &Arc<Node>, execution: &Execution) -> Result<Job, String> {
    let name = &execution.job_name;
    let raft = node.raft().ok_or("raft not initialized")?;
    let stored_job = raft.core().store.job(name).cloned();
    let mut job = stored_job.ok_or_else(|| format!("agent: Run error retrieving job: {name} from store: not found"))?;
    // A child job has no next run time to store, so even a server that no longer leads can start it.
    if job.parent_job.is_empty() {
        let next_run = node.scheduler.next_run(name);
        let next_run = next_run.ok_or_else(|| format!("agent: Run error retrieving job: {name} from scheduler"))?;
        job.next = next_run.into();
        raft.apply_command(Command::SetJob(Box::new(job.clone())))
            .map_err(|error| format!("agent: Run error storing job {name} before running: {error}"))?;
    }
    let is_retry_target = |member: &Member| member.name == execution.node_name && member.status == Status::Alive;
    let targets = if execution.attempt > 1 {
        node.serf.members().into_iter().filter(is_retry_target).collect()
    } else {
        select_targets(node, &job)
    };
    if targets.is_empty() {
        return Err(format!("no target nodes found to run job {name}"));
    }
    let dispatches: Vec<_> = targets.iter().map(|target| spawn_dispatch(node, target, &job, execution)).collect();
    for dispatch in dispatches {
        let _ = dispatch.join();
    }
    Ok(job)
}

/// Chooses random alive members of this node's region that have the job's tags, up to the maximum number of nodes that
/// the job asks for.
fn select_targets(node: &Node, job: &Job) -> Vec<Member> {
    let selector = job.node_selector();
    let mut members = node.serf.members();
    members.retain(|member| {
        let is_in_region = member.tag("region") == node.settings.region;
        let has_tags = selector.tags.iter().all(|(key, value)| member.tags.get(*key).is_some_and(|tag| tag == value));
        member.status == Status::Alive && is_in_region && has_tags
    });
    fastrand::shuffle(&mut members);
    members.truncate(selector.max_nodes);
    members
}

fn spawn_dispatch(node: &Arc<Node>, target: &Member, job: &Job, execution: &Execution) -> JoinHandle<()> {
    let address = match target.tag("rpc_addr") {
        "" => target.ip.to_string(),
        rpc_addr => rpc_addr.to_owned(),
    };
    let node = Arc::clone(node);
    let job = job.clone();
    let execution = execution.clone();
    thread::spawn(move || {
        node.log.info("agent: Calling AgentRun", &[("job_name", &job.name), ("node", &address)]);
        let name = job.name.clone();
        if dispatch(&node, &address, job, execution).is_err() {
            node.log.error("agent: Error calling AgentRun", &[("job_name", &name), ("node", &address)]);
        }
    })
}

/// Runs a job on the node at `address`, which may be this node, and reports its start and its result to the leader.
///
/// If the connection breaks, the execution is reported as finished, with the error as its output.
fn dispatch(node: &Arc<Node>, address: &str, job: Job, mut execution: Execution) -> Result<(), String> {
    let mut stream = connect_for_run(node, address, &job.name)?;
    let request = Request::AgentRun { job, execution: execution.clone() };
    wire::send(&mut stream, &request).map_err(|error| error.to_string())?;
    // An execution's ID contains its start time and node name. The target node sets both, so the ID is only known after
    // that node's first reply.
    let mut execution_id = None;
    let stream_result = loop {
        match wire::receive::<Reply>(&mut stream) {
            Ok(Ok(value)) => execution = serde_json::from_value(value).map_err(|error| error.to_string())?,
            Ok(Err(message)) => break Err(message),
            Err(error) => break Err(error.to_string()),
        }
        node.active_executions().insert(execution.id(), execution.clone());
        if execution_id.is_none() {
            execution_id = Some(execution.id());
            let start_report = rpc::call_grpc::<()>(&node.leader_address(), &Request::SetExecution(execution.clone()));
            if let Err(error) = start_report {
                node.active_executions().remove(&execution.id());
                return Err(error.to_string());
            }
        }
        if execution.finished_at >= execution.started_at {
            break Ok(());
        }
    };
    if let Err(error) = &stream_result {
        node.log.error(BROKEN_STREAM_ERROR, &[("error", error)]);
        execution.finished_at = time::now();
        execution.output = format!("{BROKEN_STREAM_ERROR}: {error}");
    }
    let result_report = send_result(node, node.leader_address(), &execution);
    if let Some(id) = execution_id {
        node.active_executions().remove(&id);
    }
    result_report
}

fn connect_for_run(node: &Node, address: &str, job: &str) -> Result<TcpStream, String> {
    let mut pauses = node.settings.resend_pauses.iter();
    loop {
        let error = match rpc::dial_with_retries(address) {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        node.log.error("grpc: error dialing.", &[("error", &error), ("method", "AgentRun"), ("server_addr", address)]);
        let Some(pause) = pauses.next() else { return Err(error) };
        node.log
            .warning("grpc: Retrying AgentRun after failure", &[("error", &error), ("job", job), ("node", address)]);
        thread::sleep(*pause);
    }
}

/// Sends a result to the server at `address`. If the connection fails, it is sent again, to the leader if one is known.
pub fn send_result(node: &Node, mut address: String, execution: &Execution) -> Result<(), String> {
    let mut pauses = node.settings.resend_pauses.iter();
    loop {
        let Err(error) = rpc::call_grpc::<()>(&address, &Request::ExecutionDone(execution.clone())) else {
            return Ok(());
        };
        // Like dkron 4.2.1, give up if there was no leader to send it to.
        let is_transient = !address.is_empty() && !matches!(error, GrpcError::Remote(_));
        let Some(pause) = pauses.next().filter(|_| is_transient) else { return Err(error.to_string()) };
        node.log.warning("grpc: ExecutionDone was not committed; retrying", &[("server_addr", &address)]);
        thread::sleep(*pause);
        let leader = node.leader_address();
        if !leader.is_empty() {
            address = leader;
        }
    }
}

/// Handles `AgentRun` on the target node: reports the start, runs the job, and reports the result.
///
/// If the dispatching server has disconnected, the result goes to the first alive server that accepts a connection.
pub fn handle_agent_run(node: &Arc<Node>, mut stream: TcpStream, job: &Job, mut execution: Execution) {
    mark_started(node, job, &mut execution);
    if wire::send(&mut stream, &to_reply(&execution)).is_err() {
        return;
    }
    // dkron 4.2 counts the run until its result is delivered, which for another server includes the run's children.
    let _delivery = (node.version == MajorVersion::V4).then(|| RunningJob::count(node));
    execute(node, job, &mut execution);
    if has_peer_disconnected(&mut stream) || wire::send(&mut stream, &to_reply(&execution)).is_err() {
        node.log.error(
            "grpc_agent: error sending the final execution, falling back to ExecutionDone",
            &[("job", &job.name)],
        );
        let mut addresses = node.alive_servers().into_iter().map(|server| server.raft_address());
        let reachable = addresses.find(|address| wire::dial(address, Duration::from_secs(1)).is_ok());
        if let Some(address) = reachable {
            let _ = send_result(node, address, &execution);
        }
    }
}

/// Keeps a node that has been told to stop from exiting.
struct RunningJob<'a>(&'a Node);

impl<'a> RunningJob<'a> {
    fn count(node: &'a Node) -> Self {
        node.running_jobs.fetch_add(1, Ordering::SeqCst);
        Self(node)
    }
}

impl Drop for RunningJob<'_> {
    fn drop(&mut self) {
        self.0.running_jobs.fetch_sub(1, Ordering::SeqCst);
    }
}

pub fn mark_started(node: &Node, job: &Job, execution: &mut Execution) {
    node.log.info("grpc_agent: Starting job", &[("job", &job.name)]);
    execution.started_at = time::now();
    execution.node_name.clone_from(&node.settings.node_name);
}

/// Runs the job on this node, and stores the result in `execution`.
pub fn execute(node: &Node, job: &Job, execution: &mut Execution) {
    if ["shell", "http"].contains(&job.executor.as_str()) {
        let _running = RunningJob::count(node);
        let _socket = PluginSocket::open(plugin_socket::random_path());
        let result = node.plugins.execute(job).recv().unwrap_or_else(|_| JobResult::failure("plugin exited"));
        execution.success = result.success;
        execution.output = result.output;
    } else {
        "grpc_agent: Specified executor is not present".clone_into(&mut execution.output);
    }
    execution.finished_at = time::now();
}

fn to_reply(execution: &Execution) -> Reply {
    serde_json::to_value(execution).map_err(|error| error.to_string())
}

/// Whether the dispatching server has closed the connection. It sends nothing after its request, so a read would block
/// for as long as the connection is open.
fn has_peer_disconnected(stream: &mut TcpStream) -> bool {
    let _ = stream.set_nonblocking(true);
    let result = stream.read(&mut [0]);
    let _ = stream.set_nonblocking(false);
    !result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}
