//! Checks how dkron agents join and stop. An agent that has lost its servers never finds them again by itself.

use std::thread;

use libtest_mimic::Failed;
use nix::sys::signal::Signal;

use super::Check;
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("as an agent, serves no HTTP and has no server tag", 3..=4, joins_without_http),
    Check::new("as an agent, never finds servers that have moved", 3..=4, does_not_find_moved_servers),
    Check::new("as an agent, leaves on SIGTERM and waits for its job", 4..=4, waits_for_its_job_on_sigterm),
    Check::new(
        "as an idle agent, exits on SIGTERM without waiting for its leave to finish",
        3..=4,
        exits_promptly_when_idle,
    ),
];

fn start_leader(env: &TestEnv, host: u8, args: &[&str]) -> Result<Node, Failed> {
    let node = env.start_server(1, host, &[host], &[&["--bootstrap-expect=1"], args].concat());
    poll(seconds(15), || node.is_leader().then_some(()))
        .ok_or_else(|| format!("the server did not become the leader:\n{}", node.log()))?;
    Ok(node)
}

fn start_agent(env: &TestEnv, server: &Node, args: &[&str]) -> Result<Node, Failed> {
    let join = format!("--retry-join={}", server.address);
    let agent = env.start(9, 9, &[&[join.as_str(), "--tag=here=yes"], args].concat());
    wait_until_alive(server, &agent).ok_or_else(|| format!("the agent did not join:\n{}", agent.log()))?;
    // Wait for the agent to finish starting, because dkron only handles signals after that.
    poll(seconds(10), || agent.is_listening(6868).then_some(())).ok_or("the agent's gRPC port is not open")?;
    thread::sleep(seconds(1));
    Ok(agent)
}

/// Waits until the server lists the agent as alive.
fn wait_until_alive(server: &Node, agent: &Node) -> Option<()> {
    poll(seconds(10), || (server.member(&agent.name)["Status"] == 1).then_some(()))
}

fn joins_without_http(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_leader(&env, 1, &[])?;
    let agent = start_agent(&env, &server, &[])?;
    assert!(!agent.is_listening(8080));
    let member_with_rpc_address =
        || Some(server.member(&agent.name)).filter(|member| member["Tags"]["rpc_addr"] == agent.rpc_address());
    let member = poll(seconds(10), member_with_rpc_address).ok_or("the agent has no rpc_addr tag")?;
    assert_eq!(member["Addr"], agent.address);
    assert_ne!(member["Tags"]["server"], "true");
    Ok(())
}

fn does_not_find_moved_servers(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut old_server = start_leader(&env, 1, &[])?;
    let agent = start_agent(&env, &old_server, &[])?;
    old_server.kill();
    // Give the new server another node name, to avoid waiting until Serf releases the killed server's name.
    let join = env.address(2);
    let new_server = env.start(2, 2, &["--server", "--bootstrap-expect=1", &format!("--retry-join={join}")]);
    poll(seconds(15), || new_server.is_leader().then_some(())).ok_or("the server did not become the leader")?;
    thread::sleep(seconds(12));
    assert_ne!(new_server.member(&agent.name)["Status"], 1, "the agent found the new server by itself");
    Ok(())
}

fn waits_for_its_job_on_sigterm(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_leader(&env, 1, &[])?;
    let mut agent = start_agent(&env, &server, &[])?;
    let job = r#"{"name":"long","schedule":"@every 1h","tags":{"here":"yes:1"},"executor":"shell",
        "executor_config":{"shell":"true","command":"sleep 8"}}"#;
    assert_eq!(server.post("/v1/jobs", job).map(|response| response.status), Some(201));
    // The request that runs the job blocks until the job has ended, so it needs its own thread.
    thread::scope(|scope| {
        scope.spawn(|| server.post("/v1/jobs/long/run", ""));
        let running_job =
            || server.get("/v1/busy").filter(|busy| busy.json().as_array().is_some_and(|list| list.len() == 1));
        poll(seconds(5), || running_job().map(drop)).ok_or("the job did not start")?;
        agent.signal(Signal::SIGTERM);
        let has_left = || (server.member(&agent.name)["Status"] == 3).then_some(());
        poll(seconds(4), has_left).ok_or("the agent did not leave while its job was running")?;
        assert!(agent.wait_for_exit(seconds(1)).is_none(), "the agent did not wait for its job");
        assert_eq!(agent.wait_for_exit(seconds(15)), Some(0));
        Ok::<(), Failed>(())
    })?;
    let has_succeeded = || {
        let list = server.get("/v1/jobs/long/executions")?.json();
        list.as_array()?.iter().any(|execution| execution["success"] == true).then_some(())
    };
    poll(seconds(5), has_succeeded).ok_or("the job was not recorded as a success")?;
    Ok(())
}

fn exits_promptly_when_idle(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_leader(&env, 1, &[])?;
    let mut agent = start_agent(&env, &server, &[])?;
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.wait_for_exit(seconds(3)), Some(0));
    Ok(())
}
