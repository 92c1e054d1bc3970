//! How dkron reconciles the Raft configuration with the Serf members, and which changes lose the quorum.

use std::thread;
use std::time::Instant;

use dkron_ha::wrapper::dkron::grpc;
use libtest_mimic::Failed;
use nix::sys::signal::Signal;

use super::Check;
use super::cluster::{form_cluster, leader_and_follower};
use super::http_api::start_single_server;
use super::node::{Node, TestEnv, poll, seconds};
use super::rpc::{list_peers, remove_peer, voter_count};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("adds and removes voters at every reconcileinterval", 3..=4, reconciles_periodically),
    Check::new("ignores DKRON_RECONCILEINTERVAL", 4..=4, ignores_the_reconcile_variable),
    Check::new("honors DKRON_RECONCILEINTERVAL", 3..=3, honors_the_reconcile_variable),
    Check::new("adds a removed server back while that server is alive", 3..=4, adds_a_live_server_back),
    Check::new("changes its gRPC response only with the Raft configuration", 3..=4, encodes_its_configuration),
    Check::new("keeps a failed server as a voter", 3..=4, keeps_a_failed_voter),
    Check::new("with two voters, stays leaderless when one leaves", 3..=4, loses_quorum_when_one_of_two_leaves),
    Check::new(
        "with two voters, keeps its leader when one is removed before it leaves",
        3..=4,
        keeps_quorum_when_removed_before_leaving,
    ),
    Check::new(
        "with two voters, stays leaderless when the leader removes itself",
        3..=4,
        loses_quorum_when_the_leader_removes_itself,
    ),
    Check::new("refuses to remove the last voter", 3..=4, keeps_the_last_voter),
    Check::new("elects a new leader when the leader dies", 3..=4, elects_a_new_leader),
    Check::new("does not bootstrap a second cluster from an empty disk", 4..=4, rejoins_with_an_empty_disk),
];

fn fast_reconcile_flag(env: &TestEnv) -> String {
    format!("--config={}", env.write("reconcile.yml", "reconcileinterval: 2s\n"))
}

fn reconciles_periodically(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fast_reconcile = fast_reconcile_flag(&env);
    let first = env.start_server(1, 1, &[1], &["--bootstrap-expect=1", &fast_reconcile]);
    poll(seconds(10), || first.is_leader().then_some(())).ok_or("the server did not become the leader")?;
    let others = [env.start_server(2, 2, &[1], &[&fast_reconcile]), env.start_server(3, 3, &[1], &[&fast_reconcile])];
    poll(seconds(9), || (voter_count(subject, &first) == 3).then_some(()))
        .ok_or("the two new servers did not become voters")?;
    others.iter().find_map(|node| node.get("/health")).ok_or("neither new server serves HTTP")?;
    poll(seconds(5), || (others[0].leader().as_deref() == Some("dkron-1")).then_some(()))
        .ok_or("the new server does not know the leader")?;
    let response = others[1].post("/v1/leave", "").ok_or("no response")?;
    assert_eq!(response.status, 200);
    poll(seconds(5), || (voter_count(subject, &first) == 2).then_some(()))
        .ok_or("the server that left is still a voter")?;
    Ok(())
}

fn ignores_the_reconcile_variable(subject: &Subject) -> Result<(), Failed> {
    assert_eq!(voters_with_variable(subject)?, 1);
    Ok(())
}

fn honors_the_reconcile_variable(subject: &Subject) -> Result<(), Failed> {
    assert_eq!(voters_with_variable(subject)?, 2);
    Ok(())
}

/// Starts a leader with `DKRON_RECONCILEINTERVAL=1s`, and counts the voters a few seconds after a second server has
/// joined.
fn voters_with_variable(subject: &Subject) -> Result<usize, Failed> {
    let env = TestEnv::new(subject);
    let args = ["--server", "--bootstrap-expect=1"];
    let first = env.start_with(1, 1, &args, &[("DKRON_RECONCILEINTERVAL", "1s")]);
    poll(seconds(10), || first.is_leader().then_some(())).ok_or("the server did not become the leader")?;
    let second = env.start_server(2, 2, &[1], &[]);
    assert!(second.wait_for_http(seconds(6)));
    thread::sleep(seconds(7));
    Ok(voter_count(subject, &first))
}

fn adds_a_live_server_back(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 2, &[&fast_reconcile_flag(&env)])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    for _ in 0..3 {
        assert_eq!(remove_peer(subject, leader, &follower.name).code, Some(0));
        poll(seconds(5), || (voter_count(subject, leader) == 2).then_some(()))
            .ok_or("the removed server was not added back")?;
        thread::sleep(seconds(1));
        assert!(leader.is_leader(), "the leader lost its quorum");
    }
    Ok(())
}

/// The wrapper relies on this to avoid running `dkron raft list-peers`.
fn encodes_its_configuration(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[&fast_reconcile_flag(&env)])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    let address = leader.rpc_address().parse()?;
    let fetch = || grpc::fetch(address, grpc::RAFT_GET_CONFIGURATION, Instant::now() + seconds(10));
    let before = fetch()?;
    for _ in 0..5 {
        assert_eq!(fetch()?, before);
    }
    assert_eq!(follower.post("/v1/leave", "").map(|response| response.status), Some(200));
    poll(seconds(10), || (voter_count(subject, leader) == 2).then_some(())).ok_or("the server is still a voter")?;
    assert_ne!(fetch()?, before);
    Ok(())
}

fn keeps_a_failed_voter(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[&fast_reconcile_flag(&env)])?;
    let follower_index = nodes.iter().position(|node| !node.is_leader()).ok_or("no follower")?;
    let mut dead = nodes.remove(follower_index);
    dead.kill();
    let has_failed = || (nodes[0].member(&dead.name)["Status"] == 4).then_some(());
    poll(seconds(20), has_failed).ok_or("the killed server was not marked as failed")?;
    assert_eq!(nodes[0].member(&dead.name)["statusText"], "failed");
    thread::sleep(seconds(5));
    let (leader, _) = leader_and_follower(&nodes)?;
    assert_eq!(voter_count(subject, leader), 3);
    let row = list_peers(subject, leader).into_iter().find(|peer| peer[1] == dead.name);
    assert_eq!(row.map(|row| row[0].clone()), Some(dead.name.clone()));
    Ok(())
}

fn loses_quorum_when_one_of_two_leaves(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 2, &[&fast_reconcile_flag(&env)])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    assert_eq!(follower.post("/v1/leave", "").map(|response| response.status), Some(200));
    poll(seconds(5), || leader.leader().is_none().then_some(()))
        .ok_or("the remaining server still reports a leader")?;
    for _ in 0..8 {
        thread::sleep(seconds(1));
        assert_eq!(leader.leader(), None);
    }
    assert_eq!(voter_count(subject, leader), 2);
    Ok(())
}

fn keeps_quorum_when_removed_before_leaving(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    // Keep the default reconcile interval. With a short one, the leader would add the removed server back before it
    // leaves.
    let nodes = form_cluster(&env, 2, &[])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    assert_eq!(remove_peer(subject, leader, &follower.name).code, Some(0));
    assert_eq!(follower.post("/v1/leave", "").map(|response| response.status), Some(200));
    for _ in 0..4 {
        thread::sleep(seconds(1));
        assert!(leader.is_leader());
    }
    assert_eq!(voter_count(subject, leader), 1);
    Ok(())
}

fn loses_quorum_when_the_leader_removes_itself(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 2, &[])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    assert_eq!(remove_peer(subject, leader, &leader.name).code, Some(0));
    thread::sleep(seconds(6));
    for _ in 0..4 {
        assert_eq!((leader.leader(), follower.leader()), (None, None));
        thread::sleep(seconds(1));
    }
    assert_eq!((voter_count(subject, leader), voter_count(subject, follower)), (1, 2));
    Ok(())
}

fn keeps_the_last_voter(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let output = remove_peer(subject, &node, "dkron-1");
    let expected = "rpc error: code = Unknown desc = need at least one voter in configuration: {[]}\n";
    assert_eq!((output.code, output.stdout.as_str()), (Some(1), expected));
    assert!(node.is_leader());
    Ok(())
}

fn elects_a_new_leader(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let leader_index = nodes.iter().position(Node::is_leader).ok_or("no leader")?;
    let mut dead = nodes.remove(leader_index);
    dead.signal(Signal::SIGKILL);
    dead.wait_for_exit(seconds(2)).ok_or("the leader survived SIGKILL")?;
    poll(seconds(8), || nodes.iter().any(Node::is_leader).then_some(())).ok_or("no leader")?;
    assert_eq!(voter_count(subject, &nodes[0]), 3);
    Ok(())
}

fn rejoins_with_an_empty_disk(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let follower_index = nodes.iter().position(|node| !node.is_leader()).ok_or("no follower")?;
    let mut wiped = nodes.remove(follower_index);
    wiped.kill();
    let host: u8 = wiped.name.trim_start_matches("dkron-").parse()?;
    std::fs::remove_dir_all(env.path(&format!("data-{host}")))?;
    let others: Vec<u8> = (1..=3).filter(|other| *other != host).collect();
    let restarted = env.start_server(host, host, &others, &["--bootstrap-expect=3"]);
    let (leader, _) = leader_and_follower(&nodes)?;
    poll(seconds(15), || (restarted.leader().as_ref() == Some(&leader.name)).then_some(()))
        .ok_or("the restarted server does not know the leader")?;
    assert_eq!(voter_count(subject, leader), 3);
    assert!(!restarted.is_leader());
    Ok(())
}
