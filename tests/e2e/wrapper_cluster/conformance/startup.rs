//! dkron's startup sequence, and what other nodes see during it. dkron starts gossip, then joins, and only then serves
//! HTTP and RPC.

use std::net::UdpSocket;
use std::thread;

use libtest_mimic::Failed;
use nix::sys::signal::Signal;

use super::Check;
use super::node::{TestEnv, poll, seconds};
use super::rpc;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("serves nothing but gossip until it has joined", 3..=4, only_gossips_before_joining),
    Check::new("is not blocked by an empty join list or by --join", 3..=4, starts_without_a_reachable_peer),
    Check::new("hangs after its last join attempt", 3..=4, hangs_after_the_last_join_attempt),
    Check::new("reports that it has no leader", 3..=4, reports_that_it_has_no_leader),
    Check::new(
        "mistakes a starting member for the leader before 4.2",
        4..=4,
        mistakes_a_starting_member_for_the_leader,
    ),
    Check::new("advertises a preset rpc_addr tag until it sets its own", 3..=4, advertises_a_preset_rpc_address),
    Check::new("does not bootstrap with fewer servers than expected", 3..=4, waits_for_the_expected_servers),
    Check::new("starts plugins that survive when it is killed", 4..=4, leaves_plugins_behind_when_killed),
];

fn only_gossips_before_joining(subject: &Subject) -> Result<(), Failed> {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let env = TestEnv::new(subject);
        let mut node = env.start_server(1, 1, &[9], &[]);
        poll(seconds(5), || node.is_listening(8946).then_some(())).ok_or("the gossip port is not open")?;
        assert!(UdpSocket::bind(format!("{}:8946", node.address)).is_err(), "the UDP gossip port is not bound");
        thread::sleep(seconds(2));
        assert!(!node.is_listening(8080) && !node.is_listening(6868), "dkron serves HTTP or RPC before it has joined");
        // dkron has not installed its signal handlers yet, so the signal kills it without a graceful leave.
        node.signal(signal);
        assert_eq!(node.wait_for_exit(seconds(2)), Some(128 + signal as i32));
    }
    Ok(())
}

fn starts_without_a_reachable_peer(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let join_unused = format!("--join={}", env.address(9));
    for (host, args) in [(1, &["--server"][..]), (2, &["--server", &join_unused]), (3, &["--server", "--retry-join="])]
    {
        let node = env.start(host, host, args);
        assert!(node.wait_for_http(seconds(6)), "{args:?}:\n{}", node.log());
    }
    let self_joining = env.start_server(4, 4, &[9, 4], &[]);
    assert!(self_joining.wait_for_http(seconds(6)), "joining itself should be enough:\n{}", self_joining.log());
    Ok(())
}

fn hangs_after_the_last_join_attempt(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = env.start_server(1, 1, &[9], &["--retry-max=1"]);
    assert!(node.keeps_running(seconds(5)), "dkron exited");
    assert!(node.is_listening(8946) && !node.is_listening(8080));
    node.signal(Signal::SIGTERM);
    assert_eq!(node.wait_for_exit(seconds(2)), Some(143));
    Ok(())
}

fn reports_that_it_has_no_leader(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = env.start_server(1, 1, &[1], &[]);
    assert!(node.wait_for_http(seconds(6)));
    poll(seconds(4), || (!node.member("dkron-1")["Tags"]["rpc_addr"].is_null()).then_some(())).ok_or("no tags")?;
    let response = node.get("/v1/leader").ok_or("no response")?;
    assert_eq!((response.status, response.body.as_str()), (500, "null"));
    assert_eq!(response.header("Content-Type"), "text/plain; charset=utf-8");
    assert_eq!(response.header("X-Whom"), "dkron-1");
    let response = node.get("/v1/isleader").ok_or("no response")?;
    assert_eq!((response.status, response.body.as_str()), (404, "\"I am a follower\""));
    assert_eq!(node.get("/health").map(|response| response.status), Some(200));
    let listed = rpc::run_cli(subject, &["raft", "list-peers", "--rpc-addr", &node.rpc_address()], &[]);
    assert_eq!((listed.code, listed.stdout.as_str()), (Some(0), "Node  ID  Address  State  Voter\n"));
    let removed = rpc::remove_peer(subject, &node, "dkron-1");
    assert_eq!(removed.code, Some(1));
    assert!(removed.stdout.contains("id \"dkron-1\" was not found"), "{}", removed.stdout);
    assert!(env.path("data-1/raft/raft.db").is_file(), "raft.db should exist even without a cluster");
    Ok(())
}

/// A member whose startup is blocked takes part in gossip, but its RPC address is still empty. `/v1/leader` returns the
/// member whose RPC address equals Raft's leader address. While there is no leader, that address is empty too, so it
/// returns the blocked member.
fn mistakes_a_starting_member_for_the_leader(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let blocked = env.start_server(1, 1, &[9], &[]);
    poll(seconds(5), || blocked.is_listening(8946).then_some(())).ok_or("the gossip port is not open")?;
    let node = env.start_server(2, 2, &[1], &[]);
    assert!(node.wait_for_http(seconds(6)));
    thread::sleep(seconds(1));
    let response = node.get("/v1/leader").ok_or("no response")?;
    if subject.is_at_least_4_2() {
        assert_eq!(response.status, 500);
        return Ok(());
    }
    assert_eq!(response.status, 200);
    assert_eq!(response.json_or_null()["Name"], "dkron-1");
    assert!(response.json_or_null()["Tags"]["rpc_addr"].is_null(), "{}", response.body);
    Ok(())
}

fn advertises_a_preset_rpc_address(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let tag = "--tag=rpc_addr=192.0.2.1:7";
    let blocked = env.start_server(1, 1, &[9], &[tag]);
    poll(seconds(5), || blocked.is_listening(8946).then_some(())).ok_or("the gossip port is not open")?;
    let node = env.start_server(2, 2, &[1], &[tag]);
    assert!(node.wait_for_http(seconds(6)));
    let has_rpc_tag = |name: &str, address: &str| (node.member(name)["Tags"]["rpc_addr"] == address).then_some(());
    poll(seconds(4), || has_rpc_tag("dkron-1", "192.0.2.1:7")).ok_or("the preset rpc_addr tag is not visible")?;
    assert!(node.member("dkron-1")["Tags"]["port"].is_null(), "a port tag would make the blocked member a Raft server");
    poll(seconds(4), || has_rpc_tag("dkron-2", &node.rpc_address()))
        .ok_or("the real RPC address did not replace the preset one")?;
    assert_ne!(
        node.get("/v1/leader").map(|response| response.status),
        Some(200),
        "the blocked member was mistaken for the leader"
    );
    Ok(())
}

fn waits_for_the_expected_servers(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let first = env.start_server(1, 1, &[1], &["--bootstrap-expect=3"]);
    assert!(first.wait_for_http(seconds(6)));
    let second = env.start_server(2, 2, &[1], &["--bootstrap-expect=3"]);
    let has_joined = || first.member(&second.name)["Tags"]["port"].as_str().map(drop);
    poll(seconds(20), has_joined).ok_or("the second server did not join")?;
    thread::sleep(seconds(7));
    for node in [&first, &second] {
        assert_eq!(node.leader(), None);
        let listed = rpc::run_cli(subject, &["raft", "list-peers", "--rpc-addr", &node.rpc_address()], &[]);
        assert_eq!((listed.code, listed.stdout.as_str()), (Some(0), "Node  ID  Address  State  Voter\n"));
    }
    Ok(())
}

fn leaves_plugins_behind_when_killed(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = env.start_server(1, 1, &[1], &["--bootstrap-expect=1"]);
    assert!(node.wait_for_http(seconds(6)));
    let group = node.pid();
    let mut names = plugins_of(group.as_raw());
    names.sort();
    assert_eq!(names, ["http", "shell"]);
    node.kill();
    thread::sleep(seconds(1));
    assert_eq!(plugins_of(group.as_raw()).len(), 2, "the plugins died with dkron");
    let mut restarted = env.start_server(1, 1, &[1], &["--bootstrap-expect=1"]);
    assert!(restarted.wait_for_http(seconds(6)), "{}", restarted.log());
    // dkron serves HTTP a moment before it handles SIGTERM.
    poll(seconds(30), || restarted.is_leader().then_some(())).ok_or("the server did not become the leader")?;
    let group = restarted.pid().as_raw();
    restarted.signal(Signal::SIGTERM);
    assert_eq!(restarted.wait_for_exit(seconds(4)), Some(0));
    assert!(
        poll(seconds(3), || plugins_of(group).is_empty().then_some(())).is_some(),
        "plugins survived a graceful shutdown"
    );
    Ok(())
}

/// Lists the dkron plugins that are running in a process group, by their subcommands. Every live process whose
/// subcommand is not `agent` counts as a plugin.
fn plugins_of(group: i32) -> Vec<String> {
    let processes = std::fs::read_dir("/proc").expect("/proc").filter_map(Result::ok);
    let plugin = |entry: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?;
        let process_group = fields.nth(1)?;
        let cmdline = std::fs::read_to_string(entry.path().join("cmdline")).ok()?;
        let subcommand = cmdline.split('\0').nth(1)?.to_owned();
        (state != "Z" && process_group == group.to_string() && subcommand != "agent").then_some(subcommand)
    };
    processes.filter_map(plugin).collect()
}
