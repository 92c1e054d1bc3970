//! Checks how dkron agents join and stop. An agent that has lost its servers never finds them again by itself.

use std::net::SocketAddr;
use std::thread;

use dkron_ha::wrapper::dkron::exit_delay::ExitDelay;
use dkron_ha::wrapper::dkron::gossip::Gossip;
use libtest_mimic::Failed;
use nix::sys::signal::Signal;

use super::Check;
use super::node::{Node, TestEnv, poll, seconds};
use super::scheduling::start_leader;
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
    Check::new(
        "as an idle agent, leaves before it exits while the wrapper delays that",
        4..=4,
        leaves_with_an_exit_delay,
    ),
    Check::new("as an agent, stops joining once it has reached another agent", 3..=4, is_content_with_another_agent),
    Check::new("as an agent, becomes a member when it is introduced to a server", 3..=4, accepts_an_introduction),
];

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
            || server.get("/v1/busy").filter(|busy| busy.json_or_null().as_array().is_some_and(|list| list.len() == 1));
        poll(seconds(5), || running_job().map(drop)).ok_or("the job did not start")?;
        agent.signal(Signal::SIGTERM);
        let has_left = || (server.member(&agent.name)["Status"] == 3).then_some(());
        poll(seconds(4), has_left).ok_or("the agent did not leave while its job was running")?;
        assert!(agent.keeps_running(seconds(1)), "the agent did not wait for its job");
        assert_eq!(agent.wait_for_exit(seconds(15)), Some(0));
        Ok::<(), Failed>(())
    })?;
    let has_succeeded = || {
        let list = server.get("/v1/jobs/long/executions")?.json_or_null();
        list.as_array()?.iter().any(|execution| execution["success"] == true).then_some(())
    };
    poll(seconds(5), has_succeeded).ok_or("the job was not recorded as a success")?;
    Ok(())
}

fn exits_promptly_when_idle(subject: &Subject) -> Result<(), Failed> {
    // A round of gossip can happen to fall between the signal and the exit.
    for _attempt in 0..10 {
        let env = TestEnv::new(subject);
        let server = start_leader(&env, 1, &[])?;
        let mut agent = start_agent(&env, &server, &[])?;
        agent.signal(Signal::SIGTERM);
        assert_eq!(agent.wait_for_exit(seconds(3)), Some(0));
        if server.member(&agent.name)["Status"] == 1 {
            return Ok(());
        }
    }
    Err("the server always heard that the agent was leaving".into())
}

fn serf_address(node: &Node) -> SocketAddr {
    format!("{}:8946", node.address).parse().expect("an address")
}

fn leaves_with_an_exit_delay(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_leader(&env, 1, &[])?;
    let mut agent = start_agent(&env, &server, &[])?;
    let delay = ExitDelay::start(agent.rpc_address().parse()?)?;
    agent.signal(Signal::SIGTERM);
    poll(seconds(20), || (!agent.is_listening(8946)).then_some(())).ok_or("the Serf port stayed open")?;
    assert_eq!(server.member(&agent.name)["Status"], 3);
    assert!(agent.keeps_running(seconds(2)), "the run has not ended");
    delay.end_after_leave(serf_address(&agent));
    assert_eq!(agent.wait_for_exit(seconds(20)), Some(0));
    assert!(!agent.log().contains("falling back") && !server.log().contains("dkron-ha.io"), "{}", agent.log());
    Ok(())
}

fn is_content_with_another_agent(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let other = env.start(8, 8, &[]);
    let joins = [1, 8].map(|host| format!("--retry-join={}", env.address(host)));
    let agent = env.start(9, 9, &[&joins[0], &joins[1], "--retry-interval=1s"]);
    poll(seconds(20), || agent.is_listening(6868).then_some(())).ok_or("the agent did not join")?;
    let server = start_leader(&env, 1, &[])?;
    thread::sleep(seconds(3));
    assert!(server.member(&agent.name).is_null());
    let members = Gossip::new(None).read_members(serf_address(&agent))?.members;
    let mut names: Vec<_> = members.iter().filter(|member| !member.is_server).map(|member| &member.name).collect();
    names.sort();
    assert_eq!(names, [&other.name, &agent.name]);
    Ok(())
}

fn accepts_an_introduction(subject: &Subject) -> Result<(), Failed> {
    // No key, and keys of 16, 24 and 32 bytes.
    let keys = ["", "MDEyMzQ1Njc4OWFiY2RlZg==", &"A".repeat(32), &format!("{}=", "A".repeat(43))];
    for key in keys {
        let env = TestEnv::new(subject);
        let flag = format!("--encrypt={key}");
        let server = start_leader(&env, 1, &[&flag])?;
        let agent = env.start(9, 9, &[&flag]);
        poll(seconds(20), || agent.is_listening(6868).then_some(())).ok_or("the agent did not start")?;
        let other_key = Gossip::new(Some("ZmVkY2JhOTg3NjU0MzIxMA=="));
        assert!(other_key.introduce(&agent.name, serf_address(&agent), serf_address(&server)).is_err());

        let gossip = Gossip::new(Some(key).filter(|key| !key.is_empty()));
        gossip.introduce(&agent.name, serf_address(&agent), serf_address(&server))?;
        assert_eq!(server.member(&agent.name)["Status"], 1);
        let members = gossip.read_members(serf_address(&agent))?.members;
        let servers: Vec<_> =
            members.iter().filter(|member| member.is_live_server()).map(|member| member.address).collect();
        assert_eq!(servers, [serf_address(&server)]);
    }
    Ok(())
}
