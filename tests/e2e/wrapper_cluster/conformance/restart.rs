//! Whether a cluster recovers from its Raft state on disk after all servers were killed, at the same or new addresses.

use std::thread;

use libtest_mimic::Failed;

use super::Check;
use super::cluster::form_cluster;
use super::http_api::start_single_server;
use super::node::{Node, TestEnv, poll, seconds};
use super::rpc::{list_peers, voter_count};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("recovers with its jobs at the same addresses", 3..=4, recovers_at_the_same_addresses),
    Check::new("recovers at new addresses by using node names", 4..=4, recovers_at_new_addresses),
    Check::new("recovers at new addresses only with a peers.json", 3..=3, needs_peers_json_at_new_addresses),
    Check::new("ignores --bootstrap-expect once it has a Raft log", 3..=4, ignores_bootstrap_expect_with_raft_state),
];

const JOB: &str = r#"{"name":"kept","schedule":"@manually","executor":"shell","executor_config":{"command":"true"}}"#;

/// Forms a cluster, creates a job, and kills all servers at once.
fn form_and_kill_cluster(env: &TestEnv) -> Result<(), Failed> {
    let mut nodes = form_cluster(env, 3, &[])?;
    assert_eq!(nodes[0].post("/v1/jobs", JOB).map(|response| response.status), Some(201));
    for node in &nodes {
        let has_job = || node.get("/v1/jobs/kept").filter(|response| response.status == 200).map(drop);
        poll(seconds(5), has_job).ok_or("the job was not replicated to every server")?;
    }
    nodes.iter_mut().for_each(Node::kill);
    Ok(())
}

fn restart_servers(env: &TestEnv, host_offset: u8) -> Vec<Node> {
    let hosts: Vec<u8> = (1..=3).map(|number| number + host_offset).collect();
    (1..=3).map(|number| env.start_server(number, number + host_offset, &hosts, &[])).collect()
}

fn check_recovered(subject: &Subject, nodes: &[Node]) -> Result<(), Failed> {
    let all_know_leader = || nodes.iter().all(|node| node.leader().is_some()).then_some(());
    poll(seconds(15), all_know_leader).ok_or_else(|| nodes.iter().map(Node::log).collect::<String>())?;
    assert_eq!(voter_count(subject, &nodes[0]), 3);
    let has_job = || nodes[2].get("/v1/jobs/kept").filter(|response| response.status == 200).map(drop);
    poll(seconds(3), has_job).ok_or("the job is lost")?;
    Ok(())
}

fn recovers_at_the_same_addresses(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    form_and_kill_cluster(&env)?;
    check_recovered(subject, &restart_servers(&env, 0))
}

fn recovers_at_new_addresses(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    form_and_kill_cluster(&env)?;
    let nodes = restart_servers(&env, 10);
    check_recovered(subject, &nodes)?;
    let has_new_addresses = || {
        let addresses: Vec<String> = list_peers(subject, &nodes[0]).into_iter().map(|peer| peer[2].clone()).collect();
        nodes.iter().all(|node| addresses.contains(&node.rpc_address()) || node.is_leader()).then_some(())
    };
    poll(seconds(5), has_new_addresses).ok_or("the leader's first reconcile did not record the new addresses")?;
    Ok(())
}

fn needs_peers_json_at_new_addresses(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    form_and_kill_cluster(&env)?;
    let mut stranded = restart_servers(&env, 10);
    assert!(stranded.iter().all(|node| node.wait_for_http(seconds(10))));
    thread::sleep(seconds(8));
    assert!(stranded.iter().all(|node| node.leader().is_none()), "the servers elected a leader without peers.json");
    stranded.iter_mut().for_each(Node::kill);
    let entry = |number: u8| {
        format!(r#"{{"id":"dkron-{number}","address":"{}:6868","non_voter":false}}"#, env.address(number + 20))
    };
    let entries: Vec<String> = (1..=3).map(entry).collect();
    for number in 1..=3 {
        env.write(&format!("data-{number}/raft/peers.json"), &format!("[{}]", entries.join(",")));
    }
    let nodes = restart_servers(&env, 20);
    check_recovered(subject, &nodes)?;
    assert!(
        (1..=3).all(|number| !env.path(&format!("data-{number}/raft/peers.json")).exists()),
        "dkron did not delete peers.json"
    );
    Ok(())
}

fn ignores_bootstrap_expect_with_raft_state(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = start_single_server(&env)?;
    node.kill();
    let node = env.start_server(1, 1, &[1], &["--bootstrap-expect=5"]);
    poll(seconds(8), || node.is_leader().then_some(())).ok_or_else(|| node.log())?;
    assert_eq!(voter_count(subject, &node), 1);
    Ok(())
}
