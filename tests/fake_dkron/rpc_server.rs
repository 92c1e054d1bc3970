//! Serves the RPC port: calls from other fake dkron nodes and from the command line, real Raft requests from the
//! wrapper, and real gRPC calls from both.

use std::io::{self, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use serde::Serialize;
use serde_json::Value;

use super::jobs::execution::Execution;
use super::jobs::job::Job;
use super::jobs::run;
use super::jobs::store::Command;
use super::node::Node;
use super::raft::{Raft, real_protocol};
use super::rpc::{Reply, Request};
use super::version::MajorVersion;
use super::{grpc, wire};

pub const PARENT_NOT_FOUND_ERROR: &str = "specified parent job not found";
const HAS_DEPENDENTS_ERROR: &str = "store: could not delete job with dependent jobs, delete children first";
const RAFT_SHUTDOWN_ERROR: &str = "raft is already shutdown";
const NOT_LEADER_ERROR: &str = "grpc: Error, server is not leader, this operation should be run on the leader";

/// Accepts connections until the process exits.
pub fn serve(node: &Arc<Node>, listener: &TcpListener) {
    for stream in listener.incoming().filter_map(Result::ok) {
        let node = Arc::clone(node);
        thread::spawn(move || handle_connection(&node, stream));
    }
}

/// Handles requests until the connection closes or fails. The first byte of each request identifies its protocol.
fn handle_connection(node: &Arc<Node>, mut stream: TcpStream) {
    let _ = stream.set_nodelay(true);
    let mut first_byte = [0];
    while stream.peek(&mut first_byte).is_ok_and(|count| count == 1) {
        let result = match first_byte[0] {
            real_protocol::APPEND_ENTRIES if !node.raft_tls => reject_append_entries(node, &mut stream),
            real_protocol::TIMEOUT_NOW if !node.raft_tls => handle_timeout_now(node, &mut stream),
            grpc::FIRST_BYTE if !node.raft_tls => {
                let _ = grpc::serve(node, stream);
                return;
            }
            wire::MAGIC_BYTE => match wire::receive(&mut stream) {
                Ok(Request::AgentRun { job, execution }) => {
                    return run::handle_agent_run(node, stream, &job, execution);
                }
                Ok(request) => wire::send(&mut stream, &handle_request(node, request)),
                Err(error) => Err(error),
            },
            _ => return,
        };
        if result.is_err() {
            return;
        }
    }
}

/// Rejects an `AppendEntries` request of term 0 that arrived in hashicorp/raft's wire protocol. The rejection contains
/// this node's term and last log index.
fn reject_append_entries(node: &Node, stream: &mut TcpStream) -> io::Result<()> {
    real_protocol::read_request(stream)?;
    let core = node.raft().ok_or(io::ErrorKind::NotConnected)?.core();
    let response = real_protocol::encode_rejection(core.storage.term, core.storage.last_index());
    drop(core);
    stream.write_all(&response)
}

/// Handles a `TimeoutNow` request in hashicorp/raft's wire protocol, which the wrapper sends to transfer leadership to
/// this node.
fn handle_timeout_now(node: &Arc<Node>, stream: &mut TcpStream) -> io::Result<()> {
    real_protocol::read_request(stream)?;
    let Some(raft) = node.raft() else { return Err(io::ErrorKind::NotConnected.into()) };
    stream.write_all(real_protocol::TIMEOUT_NOW_RESPONSE)?;
    raft.handle_timeout_now();
    Ok(())
}

pub fn handle_request(node: &Arc<Node>, request: Request) -> Reply {
    // Only servers provide the calls that this function handles, so a node without Raft rejects all of them. The only
    // call that an agent accepts is `AgentRun`, which is handled elsewhere.
    let Some(raft) = node.raft() else {
        return Err("unknown service types.v1.Dkron".to_owned());
    };
    match request {
        Request::AppendEntries(request) => {
            json_reply(&raft.handle_append_request(&request).ok_or(RAFT_SHUTDOWN_ERROR)?)
        }
        Request::Vote(request) => json_reply(&raft.handle_vote_request(&request).ok_or(RAFT_SHUTDOWN_ERROR)?),
        Request::GetRaftConfiguration => json_reply(&node.raft_peers()),
        Request::RemovePeer(id) => empty_reply(remove_peer(node, raft, &id)),
        Request::Leave => empty_reply(node.leave()),
        Request::SetJob(job) => empty_reply(set_job(node, raft, job)),
        Request::DeleteJob(name) => delete_job(node, raft, &name).and_then(|job| json_reply(&job)),
        Request::DeleteExecutions(name) => delete_executions(raft, &name).and_then(|job| json_reply(&job)),
        Request::RunJob(name) => run::run_job(node, &Execution::new(&name)).and_then(|job| json_reply(&job)),
        Request::GetActiveExecutions => json_reply(&node.active_executions().values().collect::<Vec<_>>()),
        Request::ExecutionDone(execution) => empty_reply(handle_execution_done(node, raft, execution)),
        Request::SetExecution(execution) => {
            let result = raft.apply_command(Command::SetExecution(execution));
            if let (Err(error), MajorVersion::V3) = (&result, node.version) {
                node.log.fatal("agent: error applying SetExecutionType", &[("error", error)]);
            }
            empty_reply(result)
        }
        Request::AgentRun { .. } => Err("AgentRun is a streaming call and cannot have a single reply".to_owned()),
    }
}

fn json_reply(value: &impl Serialize) -> Reply {
    serde_json::to_value(value).map_err(|error| error.to_string())
}

fn empty_reply(result: Result<(), String>) -> Reply {
    result.map(|()| Value::Null)
}

fn remove_peer(node: &Node, raft: &Raft, id: &str) -> Result<(), String> {
    if !raft.core().servers().iter().any(|server| server.id == id) {
        return Err(format!("id {id:?} was not found in the Raft configuration"));
    }
    let result = raft.remove_server(id);
    match &result {
        Ok(()) => node.log.warning("removed Raft peer", &[("peer", id)]),
        Err(error) => node.log.warning("failed to remove Raft peer", &[("error", error), ("peer", id)]),
    }
    result
}

fn set_job(node: &Node, raft: &Raft, job: Job) -> Result<(), String> {
    if !job.parent_job.is_empty() && raft.core().store.job(&job.parent_job).is_none() {
        return Err(PARENT_NOT_FOUND_ERROR.to_owned());
    }
    raft.apply_command(Command::SetJob(Box::new(job.clone())))?;
    node.scheduler.set_job(job);
    Ok(())
}

fn delete_job(node: &Node, raft: &Raft, name: &str) -> Result<Job, String> {
    let job = raft.core().store.job(name).cloned();
    raft.apply_command(Command::DeleteJob(name.to_owned()))?;
    let job = job.ok_or("grpc: Error wrong response from apply in DeleteJob: not found")?;
    if job.dependent_jobs.is_some() {
        return Err(HAS_DEPENDENTS_ERROR.to_owned());
    }
    node.scheduler.remove_job(name);
    Ok(job)
}

fn delete_executions(raft: &Raft, name: &str) -> Result<Job, String> {
    raft.apply_command(Command::DeleteExecutions(name.to_owned()))?;
    let job = raft.core().store.job(name).cloned();
    Ok(job.ok_or("grpc: Error wrong response from apply in DeleteExecutions: not found")?)
}

/// Records a finished execution. Retries it if it failed, and runs the job's dependent jobs one after another if it
/// succeeded. An ephemeral job is deleted after that.
///
/// A server that is not the leader forwards the execution to the leader. dkron 3 then returns an error even if that
/// worked.
fn handle_execution_done(node: &Arc<Node>, raft: &Raft, execution: Execution) -> Result<(), String> {
    if !raft.is_leader() {
        let forwarded = run::send_result(node, raft.leader_address(), &execution);
        return if node.version == MajorVersion::V3 { Err(NOT_LEADER_ERROR.to_owned()) } else { forwarded };
    }
    if node.version == MajorVersion::V4 && raft.core().store.has_result(&execution) {
        return Ok(());
    }
    if raft.core().store.job(&execution.job_name).is_none() {
        return Err("not found".to_owned());
    }
    let job_name = execution.job_name.clone();
    raft.apply_command(Command::ExecutionDone(execution.clone()))?;
    let find_job = |name: &str| raft.core().store.job(name).cloned();
    // dkron 3 does not retry after a broken stream, because the run may have succeeded.
    let may_have_succeeded = node.version == MajorVersion::V3 && execution.output.starts_with(run::BROKEN_STREAM_ERROR);
    let has_failed = !execution.success && !may_have_succeeded;
    if has_failed && find_job(&job_name).is_some_and(|job| execution.attempt <= job.retries) {
        let retry = Execution { attempt: execution.attempt + 1, output: String::new(), ..execution };
        thread::sleep(retry.backoff());
        return run::run_job(node, &retry).map(drop);
    }
    notify(&node.settings.webhook_endpoint)
        .map_err(|error| format!("notifier: error posting notification: {error}"))?;
    let Some(job) = find_job(&job_name).filter(|job| job.status == "success") else { return Ok(()) };
    for child in job.dependent_jobs.iter().flatten().filter_map(|name| find_job(name)) {
        run::run_due_job(node, &child);
    }
    if job.ephemeral {
        delete_job(node, raft, &job_name)?;
    }
    Ok(())
}

/// Only models whether the webhook can be reached. dkron accepts any response.
fn notify(endpoint: &str) -> io::Result<()> {
    let Some(address) = endpoint.strip_prefix("http://").and_then(|rest| rest.split('/').next()) else { return Ok(()) };
    TcpStream::connect(address).map(drop)
}
