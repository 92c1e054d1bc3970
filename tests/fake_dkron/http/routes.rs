//! The routes of the HTTP API and their handlers.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::message::{Request, Response};
use super::restore::restore;
use crate::jobs::execution::Execution;
use crate::jobs::job::Job;
use crate::jobs::run::fetch_active_executions;
use crate::member::{Member, Status};
use crate::node::Node;
use crate::rpc;
use crate::rpc_server::PARENT_NOT_FOUND_ERROR;
use crate::version::MajorVersion;

pub fn handle_request(node: &Arc<Node>, request: &Request) -> Response {
    let path = percent_decode_str(&request.path).decode_utf8_lossy();
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match (request.method.as_str(), segments.as_slice()) {
        ("GET", ["health"]) => health(node).without_whom_header(),
        ("GET", ["debug", "vars"]) => debug_variables(node),
        ("GET", ["v1"] | ["v1", ""]) => ok_response(request, &node_status(node)),
        ("GET", ["v1", "members"]) => list_members(node, request),
        ("GET", ["v1", "leader"]) => get_leader(node, request),
        ("GET", ["v1", "isleader"]) => get_is_leader(node, request),
        ("POST", ["v1", "leave"]) => leave(node, request),
        ("GET", ["v1", "busy"]) => list_active_executions(node, request),
        ("GET", ["v1", "jobs"]) => list_jobs(node, request),
        ("POST" | "PATCH", ["v1", "jobs"]) => set_job(node, request, None),
        ("PUT", ["v1", "jobs", name]) => set_job(node, request, Some(name)),
        ("GET", ["v1", "jobs", name]) => get_job(node, request, name),
        ("DELETE", ["v1", "jobs", name]) => delete_job(node, request, name),
        ("POST", ["v1", "jobs", name] | ["v1", "jobs", name, "run"]) => run_job(node, request, name),
        ("GET", ["v1", "jobs", name, "executions"]) => list_executions(node, request, name),
        ("DELETE", ["v1", "jobs", name, "executions"]) => delete_executions(node, request, name),
        ("POST", ["v1", "jobs", name, "toggle"]) => toggle_job(node, request, name),
        ("POST", ["v1", "restore"]) => restore(node, request),
        _ => Response::unknown_route(),
    }
}

fn health(node: &Node) -> Response {
    let issues: Vec<_> = node.plugins.exited().iter().map(|name| format!("plugin {name} has exited")).collect();
    if node.version == MajorVersion::V3 || issues.is_empty() {
        return Response::json(200, &json!({"status": "healthy"}), false);
    }
    Response::json(503, &json!({"status": "unhealthy", "issues": issues}), false)
}

fn ok_response(request: &Request, value: &Value) -> Response {
    Response::json(200, value, request.pretty)
}

fn list_response(request: &Request, items: Vec<Value>) -> Response {
    let count = items.len().to_string();
    ok_response(request, &Value::from(items)).with_header("X-Total-Count", count)
}

fn debug_variables(node: &Node) -> Response {
    Response::expvar(&[
        ("cmdline", std::env::args().collect()),
        ("cron_entries", json!({})),
        ("memstats", json!({})),
        ("scheduler_started", u8::from(node.scheduler.is_started()).into()),
    ])
}

/// The response body of `/v1`.
fn node_status(node: &Node) -> Value {
    let local = node.serf.local_member();
    let members = node.serf.members();
    let count = |status: Status| members.iter().filter(|member| member.status == status).count().to_string();
    let encrypted = (!node.settings.encrypt_key.is_empty()).to_string();
    json!({
        "agent": {"name": local.name, "version": node.version.full_version()},
        "serf": {
            "coordinate_resets": "0",
            "encrypted": encrypted,
            "event_queue": "0",
            "event_time": "1",
            "failed": count(Status::Failed),
            "health_score": "0",
            "intent_queue": "0",
            "left": count(Status::Left),
            "member_time": "1",
            "members": members.len().to_string(),
            "query_queue": "0",
            "query_time": "1",
        },
        "tags": local.tags,
    })
}

fn list_members(node: &Node, request: &Request) -> Response {
    list_response(request, node.serf.members().iter().map(Member::to_list_item_json).collect())
}

fn get_leader(node: &Node, request: &Request) -> Response {
    match node.leader_member() {
        Some(member) => ok_response(request, &member.to_json()),
        None => Response::sniffed(500, "null"),
    }
}

fn get_is_leader(node: &Node, request: &Request) -> Response {
    let is_leader = node.raft().is_some_and(|raft| raft.is_leader());
    let (status, text) = if is_leader { (200, "I am a leader") } else { (404, "I am a follower") };
    Response::json(status, &json!(text), request.pretty)
}

/// Leaves the cluster, and returns the remaining servers by region. If leaving fails, the status is 500 but the body is
/// the same.
fn leave(node: &Node, request: &Request) -> Response {
    let result = node.leave();
    let mut servers_by_region = serde_json::Map::new();
    for member in node.known_servers().values() {
        let region = servers_by_region.entry(member.tag("region")).or_insert_with(|| json!([]));
        if let Some(servers) = region.as_array_mut() {
            servers.push(member.to_server_json(node.version.full_version()));
        }
    }
    let body = Value::Object(servers_by_region);
    match result {
        Ok(()) => ok_response(request, &body),
        Err(_) => Response::sniffed(500, &body.to_string()),
    }
}

/// Lists the unfinished executions that any alive server has dispatched, oldest first.
fn list_active_executions(node: &Node, request: &Request) -> Response {
    let Some(mut executions) = fetch_active_executions(node) else { return Response::empty(500) };
    executions.sort_by_key(|execution| execution.started_at);
    list_response(request, executions.iter().map(Execution::to_json).collect())
}

fn list_jobs(node: &Node, request: &Request) -> Response {
    let Some(raft) = node.raft().filter(|_| !node.is_store_closed()) else {
        // dkron 3 only logs that its store is closed, and returns 200 with an empty body.
        return Response::empty(if node.version == MajorVersion::V3 { 200 } else { 500 });
    };
    let jobs: Vec<Job> = raft.core().store.jobs().cloned().collect();
    let page_range = request.page.start..request.page.end.min(jobs.len());
    let Some(page) = jobs.get(page_range) else { return Response::empty(500) };
    ok_response(request, &json!(page)).with_header("X-Total-Count", jobs.len().to_string())
}

/// Reads a job from the local store. Returns `None` if the job does not exist or the store is not open.
fn find_job(node: &Node, name: &str) -> Option<Job> {
    node.raft().filter(|_| !node.is_store_closed())?.core().store.job(name).cloned()
}

fn get_job(node: &Node, request: &Request, name: &str) -> Response {
    find_job(node, name).map_or_else(|| Response::empty(404), |job| ok_response(request, &json!(job)))
}

fn set_job(node: &Node, request: &Request, name_in_path: Option<&str>) -> Response {
    let job = match Job::parse(&request.body, node.version) {
        Ok(job) => job,
        Err(error) => return Response::sniffed(400, &error),
    };
    if node.version == MajorVersion::V4 && name_in_path.is_some_and(|name| name != job.name) {
        return Response::sniffed(400, "Job name cannot be changed after creation.");
    }
    match rpc::call_grpc::<()>(&node.leader_address(), &rpc::Request::SetJob(job.clone())) {
        Ok(()) => {
            let location = format!("{}/{}", request.path, job.name);
            Response::json(201, &json!(job), request.pretty).with_header("Location", location)
        }
        Err(error) => {
            let message = error.into_message();
            Response::sniffed(if message == PARENT_NOT_FOUND_ERROR { 404 } else { 500 }, &message)
        }
    }
}

fn delete_job(node: &Node, request: &Request, name: &str) -> Response {
    let deleted = rpc::call_grpc::<Job>(&node.leader_address(), &rpc::Request::DeleteJob(name.to_owned()));
    deleted.map_or_else(|_| Response::empty(404), |job| ok_response(request, &json!(job)))
}

/// Like dkron, this answers 500 for an unknown job.
fn delete_executions(node: &Node, request: &Request, name: &str) -> Response {
    let cleared = rpc::call_grpc::<Job>(&node.leader_address(), &rpc::Request::DeleteExecutions(name.to_owned()));
    cleared.map_or_else(|_| Response::empty(500), |job| ok_response(request, &json!(job)))
}

/// Enables or disables a job, by saving this server's copy of it.
fn toggle_job(node: &Node, request: &Request, name: &str) -> Response {
    let Some(mut job) = find_job(node, name) else { return Response::empty(404) };
    job.disabled = !job.disabled;
    match rpc::call_grpc::<()>(&node.leader_address(), &rpc::Request::SetJob(job.clone())) {
        Ok(()) => ok_response(request, &json!(job)).with_header("Location", request.path.clone()),
        Err(_) => Response::empty(422),
    }
}

/// Runs a job now. The response is only sent once all of its executions have finished.
fn run_job(node: &Node, request: &Request, name: &str) -> Response {
    match rpc::call_grpc::<Job>(&node.leader_address(), &rpc::Request::RunJob(name.to_owned())) {
        Ok(job) => ok_response(request, &json!(job)).with_header("Location", request.path.clone()),
        Err(_) => Response::empty(404),
    }
}

fn list_executions(node: &Node, request: &Request, name: &str) -> Response {
    if find_job(node, name).is_none() {
        return Response::empty(404);
    }
    let executions = node.raft().map(|raft| raft.core().store.executions(name)).unwrap_or_default();
    let items = executions.iter().map(|execution| execution.to_history_json(request.output_size_limit));
    list_response(request, items.collect())
}
