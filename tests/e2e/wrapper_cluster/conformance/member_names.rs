//! When Serf lets a node name move to a new address, and what happens if two nodes use the same name.

use std::time::Instant;

use libtest_mimic::Failed;

use super::Check;
use super::cluster::{form_cluster, leader_and_follower};
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("immediately releases the name of a server that left", 3..=4, releases_the_name_after_a_leave),
    Check::new("reserves the name of a killed server for a while", 3..=4, reserves_the_name_after_a_kill),
    Check::new("becomes a zombie if its name is in use at another address", 3..=4, becomes_a_zombie_on_a_name_conflict),
    Check::new("keeps its name when it restarts at the same address", 3..=4, keeps_its_name_at_the_same_address),
];

/// Returns the number in the name of `node`, such as 2 for `dkron-2`, and the numbers of the other two servers in its
/// cluster of three.
fn node_numbers(node: &Node) -> Result<(u8, Vec<u8>), Failed> {
    let own = node.name.trim_start_matches("dkron-").parse()?;
    Ok((own, (1..=3).filter(|other| *other != own).collect()))
}

fn lists_as_alive_at(observer: &Node, name: &str, address: &str) -> Option<()> {
    let member = observer.member(name);
    (member["Status"] == 1 && member["Addr"] == address).then_some(())
}

fn take_follower(nodes: &mut Vec<Node>) -> Result<Node, Failed> {
    let (_, follower) = leader_and_follower(nodes)?;
    let name = follower.name.clone();
    let index = nodes.iter().position(|node| node.name == name).ok_or("the follower is not among the nodes")?;
    Ok(nodes.remove(index))
}

fn releases_the_name_after_a_leave(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let mut leaving = take_follower(&mut nodes)?;
    assert_eq!(leaving.post("/v1/leave", "").map(|response| response.status), Some(200));
    leaving.kill();
    let (number, others) = node_numbers(&leaving)?;
    let restarted = env.start_server(number, number + 10, &others, &[]);
    for node in &nodes {
        poll(seconds(4), || lists_as_alive_at(node, &restarted.name, &restarted.address))
            .ok_or("the server is not listed as alive at its new address")?;
    }
    Ok(())
}

fn reserves_the_name_after_a_kill(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let mut dead = take_follower(&mut nodes)?;
    let started = Instant::now();
    dead.kill();
    poll(seconds(20), || (nodes[0].member(&dead.name)["Status"] == 4).then_some(()))
        .ok_or("the killed server was not marked as failed")?;
    assert!(started.elapsed() > seconds(2), "{:?}", started.elapsed());
    poll(seconds(10), || (nodes[1].member(&dead.name)["Status"] == 4).then_some(()))
        .ok_or("the killed server was not marked as failed")?;
    let (number, others) = node_numbers(&dead)?;
    let restarted = env.start_server(number, number + 10, &others, &[]);
    assert!(restarted.wait_for_http(seconds(5)), "the server should start even though its name is still reserved");
    let rejoined = poll(seconds(90), || lists_as_alive_at(&nodes[0], &restarted.name, &restarted.address));
    let elapsed = started.elapsed();
    rejoined.ok_or_else(|| format!("not alive at its new address after {elapsed:?}:\n{}", restarted.log()))?;
    assert!(elapsed > seconds(25), "the name was released after only {elapsed:?}");
    Ok(())
}

/// A server that joins under the name of a live member keeps running and looks healthy, although the name conflict
/// makes it shut down Serf.
fn becomes_a_zombie_on_a_name_conflict(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let original = take_follower(&mut nodes)?;
    let (number, others) = node_numbers(&original)?;
    std::fs::create_dir(env.path("other"))?;
    let data = format!("--data-dir={}", env.path("other").display());
    let newcomer = env.start_server(number, number + 10, &others, &[&data]);
    let serf_has_stopped = || newcomer.log().contains("Serf shutdown detected, quitting").then_some(());
    poll(seconds(12), serf_has_stopped)
        .ok_or_else(|| format!("the newcomer's Serf did not shut down:\n{}", newcomer.log()))?;
    assert_eq!(newcomer.get("/health").map(|response| response.status), Some(200));
    assert_eq!(newcomer.get("/v1/isleader").map(|response| response.status), Some(404));
    assert_eq!(newcomer.leader(), None);
    poll(seconds(3), || (!newcomer.is_listening(8946)).then_some(()))
        .ok_or("the newcomer's gossip port is still open")?;
    for node in &nodes {
        lists_as_alive_at(node, &original.name, &original.address).ok_or("the original server lost its name")?;
    }
    Ok(())
}

fn keeps_its_name_at_the_same_address(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let mut dead = take_follower(&mut nodes)?;
    let (number, others) = node_numbers(&dead)?;
    dead.kill();
    let restarted = env.start_server(number, number, &others, &[]);
    poll(seconds(8), || restarted.leader().map(drop)).ok_or("the restarted server does not know a leader")?;
    poll(seconds(3), || lists_as_alive_at(&nodes[0], &restarted.name, &restarted.address))
        .ok_or("the restarted server is not listed as alive")?;
    Ok(())
}
