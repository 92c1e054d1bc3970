//! Checks the gRPC call `SetExecution`, with which dkron-ha closes an execution whose result was lost.

use std::thread;

use dkron_ha::dkron::grpc;
use dkron_ha::dkron::types::Execution;
use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::Check;
use super::cluster::form_cluster;
use super::http_api::start_single_server;
use super::jobs::{create_job, executions, stored_job};
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("unblocks a forbid job on SetExecution, and keeps its counters", 4..=4, unblocks_a_forbid_job),
    Check::new("ignores SetExecution if the stored execution finished in a later second", 4..=4, keeps_a_later_result),
    Check::new("rejects SetExecution on a follower, which exits before 4.1", 4..=4, fails_on_a_follower),
];

const OUTPUT: &str = "closed by a conformance check";

pub fn close(node: &Node, execution: &Value) -> Result<(), String> {
    let execution: Execution = serde_json::from_str(&execution.to_string()).expect("an execution");
    let address = node.rpc_address().parse().expect("an address");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(grpc::close_execution(address, &execution, OUTPUT)).map_err(|error| error.to_string())
}

/// Runs the job `done`, and returns its finished execution. The run lasts a second, because dkron 4.0.9 compares
/// end times in whole seconds.
fn finished_execution(node: &Node) -> Result<Value, Failed> {
    let config = json!({"command": "sleep 1"});
    create_job(
        node,
        &json!({"name": "done", "schedule": "@manually", "executor": "shell", "executor_config": config}),
    )?;
    node.post("/v1/jobs/done/run", "").ok_or("no response")?;
    let succeeded = || executions(node, "done").into_iter().find(|execution| execution["success"] == true);
    Ok(poll(seconds(10), succeeded).ok_or("the run did not succeed")?)
}

fn unblocks_a_forbid_job(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let job = json!({"name": "stuck", "schedule": "@every 1s", "concurrency": "forbid", "executor": "shell",
        "executor_config": {"command": "sleep 60"}});
    create_job(&node, &job)?;
    let lost = poll(seconds(10), || executions(&node, "stuck").pop()).ok_or("the job did not start")?;
    drop(node);

    let node = start_single_server(&env)?;
    poll(seconds(10), || executions(&node, "stuck").pop()).ok_or("the execution did not survive the restart")?;
    thread::sleep(seconds(4));
    assert_eq!(executions(&node, "stuck"), std::slice::from_ref(&lost), "the lost run blocks the job");
    assert_eq!(node.get("/v1/busy").ok_or("no response")?.body, "[]");

    let before = stored_job(&node, "stuck")?;
    close(&node, &lost)?;
    let both = poll(seconds(10), || Some(executions(&node, "stuck")).filter(|executions| executions.len() == 2));
    let both = both.ok_or("the job did not run again")?;
    let mut expected = lost.clone();
    expected["finished_at"] = lost["started_at"].clone();
    expected["output"] = OUTPUT.into();
    assert_eq!(both.iter().find(|execution| execution["id"] == lost["id"]), Some(&expected));
    let after = stored_job(&node, "stuck")?;
    for key in ["success_count", "error_count", "last_success", "last_error", "status"] {
        assert_eq!(after.get(key).ok_or(key)?, &before[key], "{key}");
    }
    Ok(())
}

fn keeps_a_later_result(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let execution = finished_execution(&node)?;
    close(&node, &execution)?;
    assert_eq!(executions(&node, "done"), [execution]);
    Ok(())
}

fn fails_on_a_follower(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let execution = finished_execution(&nodes[0])?;
    let follower = nodes.iter_mut().find(|node| !node.is_leader()).ok_or("no follower")?;
    assert!(close(follower, &execution).is_err());
    let is_v4_0 = subject.label.split(' ').nth(1).is_some_and(|version| version.starts_with("4.0."));
    if is_v4_0 {
        assert_eq!(follower.wait_for_exit(seconds(3)), Some(1), "{}", follower.log());
    } else {
        assert!(follower.keeps_running(seconds(3)), "{}", follower.log());
    }
    Ok(())
}
