//! Checks how a cluster of three dkron servers lists and removes Raft peers, and transfers leadership.

use std::thread;

use dkron_ha::wrapper::dkron::log_position;
use libtest_mimic::Failed;
use nix::sys::signal::Signal;
use serde_json::json;

use super::Check;
use super::node::{Node, TestEnv, poll, seconds, watch};
use super::rpc::{self, list_peers, remove_peer, voter_count};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("lists its Raft peers in a table", 3..=4, lists_peers),
    Check::new("removes a peer only on the leader", 3..=4, removes_peers_on_the_leader_only),
    Check::new("transfers leadership on TimeoutNow", 3..=4, transfers_leadership),
    Check::new(
        "reports its term and log length to an outdated AppendEntries, and keeps its leader",
        3..=4,
        reports_its_log_position,
    ),
    Check::new(
        "does not transfer leadership to a server that lacks a log entry",
        3..=4,
        does_not_elect_a_lagging_server,
    ),
    Check::new("lists all members as alive on every server", 3..=4, lists_all_members_as_alive),
];

/// Starts `size` servers one after another, and waits until all of them are voters and know a leader.
///
/// # Errors
/// Fails with the servers' logs if the cluster does not form.
pub fn form_cluster(env: &TestEnv, size: u8, args: &[&str]) -> Result<Vec<Node>, Failed> {
    let expect = format!("--bootstrap-expect={size}");
    let args = [&[expect.as_str()], args].concat();
    let mut nodes = Vec::new();
    for host in 1..=size {
        let node = env.start_server(host, host, &[1], &args);
        if !node.wait_for_tags(seconds(15)) {
            return Err(format!("{} never sent its tags:\n{}", node.name, node.log()).into());
        }
        nodes.push(node);
    }
    let is_formed = || {
        let all_know_leader = nodes.iter().all(|node| node.leader().is_some());
        (all_know_leader && voter_count(env.subject, &nodes[0]) == usize::from(size)).then_some(())
    };
    if poll(seconds(25), is_formed).is_none() {
        let logs: String = nodes.iter().map(Node::log).collect();
        return Err(format!("no cluster of {size} voters formed:\n{logs}").into());
    }
    Ok(nodes)
}

/// Waits for a leader, and returns it together with one follower.
pub fn leader_and_follower(nodes: &[Node]) -> Result<(&Node, &Node), Failed> {
    let leader = poll(seconds(10), || nodes.iter().find(|node| node.is_leader())).ok_or("no leader")?;
    let follower = nodes.iter().find(|node| node.name != leader.name).ok_or("no follower")?;
    Ok((leader, follower))
}

fn lists_peers(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    for node in [leader, follower] {
        let output = rpc::run_cli(subject, &["raft", "list-peers", "--rpc-addr", &node.rpc_address()], &[]);
        let address = |node: &Node| node.rpc_address();
        let width = nodes.iter().map(|node| address(node).len()).max().unwrap_or(0).max(7);
        let header = output.stdout.lines().next().unwrap_or_default();
        assert_eq!(header, format!("Node     ID       {:width$}  State     Voter", "Address"));
        assert_eq!(output.code, Some(0));
        let mut rows: Vec<&str> = output.stdout.lines().skip(1).collect();
        rows.sort_unstable();
        for (row, listed) in rows.iter().zip(&nodes) {
            let state = if listed.name == leader.name { "leader" } else { "follower" };
            let name = &listed.name;
            assert_eq!(*row, format!("{name}  {name}  {:width$}  {state:8}  true", address(listed)));
        }
        assert_eq!(rows.len(), 3);
    }
    Ok(())
}

fn removes_peers_on_the_leader_only(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    let not_found_error =
        "rpc error: code = Unknown desc = id \"unknown-node\" was not found in the Raft configuration\n";
    for node in [leader, follower] {
        let output = remove_peer(subject, node, "unknown-node");
        assert_eq!((output.code, output.stdout.as_str()), (Some(1), not_found_error));
        assert!(output.stderr.contains("method=RaftRemovePeerByID"), "{}", output.stderr);
        assert!(output.stderr.contains(&format!("Error: {}", not_found_error.trim_end())), "{}", output.stderr);
    }
    let output = remove_peer(subject, follower, &follower.name);
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (Some(1), "rpc error: code = Unknown desc = node is not the leader\n")
    );
    let output = remove_peer(subject, leader, &follower.name);
    assert_eq!(output.code, Some(0));
    match subject.major_version {
        3 => assert_eq!((output.stdout.as_str(), output.stderr.as_str()), ("Peer removed\n", "")),
        _ => assert!(
            output.stdout.is_empty() && output.stderr.ends_with("level=info msg=\"Peer removed\"\n"),
            "{output:?}"
        ),
    }
    assert_eq!(voter_count(subject, leader), 2);
    // The server that was removed from the Raft configuration must learn of its removal, and stop reporting a leader.
    poll(seconds(5), || follower.leader().is_none().then_some(()))
        .ok_or("the removed server still reports a leader")?;
    assert!(!list_peers(subject, follower).iter().any(|peer| peer[1] == follower.name));
    assert_eq!(voter_count(subject, follower), 2);
    // Removing the same server again fails.
    assert_eq!(remove_peer(subject, leader, &follower.name).code, Some(1));
    Ok(())
}

fn transfers_leadership(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    // Try the leadership transfer up to four times. `TimeoutNow` makes a follower start an election, which it loses if
    // its log lags behind.
    for _ in 0..4 {
        let (_, follower) = leader_and_follower(&nodes)?;
        let response = rpc::timeout_now(follower)?;
        assert_eq!(response, b"\xa0\x83\xa4Addr\xc0\xa2ID\xc0\xafProtocolVersion\x00");
        if watch(seconds(1), || follower.is_leader().then_some(())).is_some() {
            poll(seconds(3), || nodes.iter().all(|node| node.leader().as_ref() == Some(&follower.name)).then_some(()))
                .ok_or("not all servers know the new leader")?;
            return Ok(());
        }
        thread::sleep(seconds(3));
    }
    Err("leadership was not transferred in four attempts".into())
}

fn reports_its_log_position(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    let read = |node: &Node| log_position::read(node.rpc_address().parse().ok()?, seconds(5)).ok();
    // Try up to four times to see the follower's log grow within one Raft term, because a busy machine can cause an
    // unrelated election during an attempt.
    for attempt in 0..4 {
        let (leader, follower) = leader_and_follower(&nodes)?;
        let before = read(leader).ok_or("the leader did not respond")?;
        let job = json!({"name": format!("entry-{attempt}"), "schedule": "@yearly", "executor": "shell"});
        leader.post("/v1/jobs", &job.to_string());
        let after = poll(seconds(5), || read(follower).filter(|after| after.index > before.index));
        if after.is_some_and(|after| after.term == before.term) && follower.leader().as_ref() == Some(&leader.name) {
            rpc::timeout_now(follower)?;
            let raised_term = poll(seconds(5), || read(leader).filter(|now| now.term > before.term));
            return Ok(raised_term.map(drop).ok_or("an election did not raise the term")?);
        }
    }
    Err("the follower's log did not grow within one term, in four attempts".into())
}

fn does_not_elect_a_lagging_server(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    // Try up to four times to make a server with a lagging log start an election, because the up-to-date follower may
    // win an election of its own before the lagging server receives `TimeoutNow`.
    for _ in 0..4 {
        let leader_index = poll(seconds(10), || nodes.iter().position(Node::is_leader)).ok_or("no leader")?;
        let behind = (leader_index + 1) % 3;
        let up_to_date = (leader_index + 2) % 3;
        nodes[behind].kill();
        let job =
            r#"{"name": "entry", "schedule": "@yearly", "executor": "shell", "executor_config": {"command": "true"}}"#;
        assert_eq!(nodes[leader_index].post("/v1/jobs", job).map(|response| response.status), Some(201));
        nodes[leader_index].signal(Signal::SIGSTOP);
        let number = |index: usize| u8::try_from(index + 1).expect("three servers");
        nodes[behind] =
            env.start_server(number(behind), number(behind), &[number(up_to_date)], &["--bootstrap-expect=3"]);
        poll(seconds(10), || rpc::timeout_now(&nodes[behind]).ok()).ok_or("no response to TimeoutNow")?;
        let sent_in_time = !nodes[up_to_date].is_leader();
        let new_leader = poll(seconds(30), || [behind, up_to_date].into_iter().find(|index| nodes[*index].is_leader()))
            .ok_or("no leader")?;
        if sent_in_time {
            assert_eq!(new_leader, up_to_date, "{}", nodes[behind].log());
            return Ok(());
        }
        nodes[leader_index].signal(Signal::SIGCONT);
        thread::sleep(seconds(3));
    }
    Err("TimeoutNow arrived too late in all four attempts".into())
}

fn lists_all_members_as_alive(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    for observer in &nodes {
        for other in &nodes {
            let member = observer.member(&other.name);
            assert_eq!(member["Addr"], other.address.as_str());
            assert_eq!((&member["Status"], &member["statusText"]), (&1.into(), &"alive".into()));
            assert_eq!(member["Tags"]["rpc_addr"], other.rpc_address().as_str());
        }
    }
    Ok(())
}
