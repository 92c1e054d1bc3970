//! Checks how a result is delivered if the server that dispatched its run is gone, and what dkron does about a run that
//! it cannot see. dkron 4.2 has changed the former.

use std::fs;
use std::time::Instant;

use dkron_ha::dkron::types::{Execution, GivenUp};
use libtest_mimic::Failed;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_support::pod_client::jobs::in_two_seconds;

use super::Check;
use super::http_api::start_single_server;
use super::job_updates::job;
use super::jobs::{create_job, executions, stored_job};
use super::node::{Node, TestEnv, poll, seconds};
use super::set_execution::close;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("keeps a stopping agent for the children of a redirected result since 4.2", 4..=4, waits_for_children),
    Check::new("lets SetExecution replace the output of a run that it has given up", 4..=4, closes_a_given_up_run),
    Check::new("refuses to rename a job with PUT since 4.2", 4..=4, refuses_a_rename),
];

pub fn start_agent(env: &TestEnv, server: &Node) -> Result<Node, Failed> {
    let agent = env.start(9, 9, &[&format!("--retry-join={}", server.address), "--tag=here=yes"]);
    let has_joined = || server.member(&agent.name)["Tags"]["rpc_addr"] == agent.rpc_address();
    poll(seconds(30), || (has_joined() && agent.is_listening(6868)).then_some(())).ok_or("the agent did not join")?;
    Ok(agent)
}

/// A shell job that runs until the file `end` exists.
fn waiting_job(env: &TestEnv, name: &str, mut fields: Value) -> Value {
    let command = format!("for i in $(seq 600); do [ -e '{}' ] && break; sleep 0.1; done", env.path("end").display());
    fields["executor_config"] = json!({"shell": "true", "command": command});
    job(name, &fields)
}

fn waits_for_children(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_single_server(&env)?;
    let mut agent = start_agent(&env, &server)?;
    let child = json!({"parent_job": "parent", "tags": {"server": "true"}, "executor_config": {"command": "sleep 8"}});
    create_job(&server, &job("parent", &json!({})))?;
    create_job(&server, &job("child", &child))?;
    create_job(&server, &waiting_job(&env, "parent", json!({"schedule": in_two_seconds()?, "tags": {"here": "yes"}})))?;
    poll(seconds(30), || executions(&server, "parent").pop()).ok_or("the parent did not start")?;
    drop(server);

    let server = start_single_server(&env)?;
    poll(seconds(30), || executions(&server, "parent").pop()).ok_or("the execution was not restored")?;
    fs::write(env.path("end"), "")?;
    poll(seconds(30), || executions(&server, "child").pop()).ok_or("the child did not start")?;
    let signalled_at = Instant::now();
    agent.signal(Signal::SIGTERM);
    agent.wait_for_exit(seconds(30)).ok_or("the agent did not exit")?;
    assert_eq!(signalled_at.elapsed() > seconds(5), subject.is_at_least_4_2(), "{:?}", signalled_at.elapsed());
    Ok(())
}

fn closes_a_given_up_run(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_single_server(&env)?;
    let mut agent = start_agent(&env, &server)?;
    create_job(&server, &waiting_job(&env, "job", json!({"schedule": in_two_seconds()?, "tags": {"here": "yes"}})))?;
    poll(seconds(30), || executions(&server, "job").pop()).ok_or("the job did not start")?;
    agent.kill();
    fs::write(env.path("end"), "")?;
    let read = || serde_json::from_str::<Execution>(&executions(&server, "job").pop()?.to_string()).ok();
    let given_up = poll(seconds(30), || read().filter(|run| run.ended_at().is_some())).ok_or("no failure")?;
    assert!(given_up.given_up == Some(GivenUp::BrokenStream) && given_up.lacks_result(), "{given_up:?}");

    close(&server, &executions(&server, "job")[0])?;
    assert_eq!(read(), Some(Execution { given_up: None, ..given_up }));
    assert_eq!(stored_job(&server, "job")?["error_count"], 1);
    Ok(())
}

fn refuses_a_rename(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_single_server(&env)?;
    let response = server.request("PUT", "/v1/jobs/old", &job("new", &json!({})).to_string()).ok_or("no response")?;
    assert_eq!(response.status, if subject.is_at_least_4_2() { 400 } else { 201 });
    Ok(())
}
