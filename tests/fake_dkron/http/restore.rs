//! `POST /v1/restore`, which saves all jobs of an uploaded export.

use serde_json::json;

use super::message::{Request, Response};
use crate::jobs::job::Job;
use crate::node::Node;
use crate::rpc;

/// Saves nothing if a job is invalid, or if its parent is not in the file. A parent in the store does not count.
pub fn restore(node: &Node, request: &Request) -> Response {
    let Some(file) = request.form_file("file") else { return Response::empty(404) };
    let Ok(mut jobs) = serde_json::from_str::<Vec<Job>>(file) else { return Response::empty(400) };
    let has_parent = |job: &Job| job.parent_job.is_empty() || jobs.iter().any(|other| other.name == job.parent_job);
    if !jobs.iter().all(|job| job.validate(node.version).is_ok() && has_parent(job)) {
        return Response::empty(400);
    }
    let mut results = Vec::new();
    save_children(node, &mut jobs, "", &mut results);
    // dkron encodes the list twice, so the body is a JSON string that contains JSON.
    Response::json(200, &json!(json!(results).to_string()), request.pretty)
}

/// Takes the children of `parent` out of `jobs`, and saves each one before its own children.
fn save_children(node: &Node, jobs: &mut Vec<Job>, parent: &str, results: &mut Vec<String>) {
    let children: Vec<Job> = jobs.extract_if(.., |job| job.parent_job == parent).collect();
    for job in children {
        let name = job.name.clone();
        if rpc::call_grpc::<()>(&node.leader_address(), &rpc::Request::SetJob(job)).is_ok() {
            results.push(format!("success create {name}"));
            save_children(node, jobs, &name, results);
        } else {
            results.push(format!("fail create {name}"));
        }
    }
}
