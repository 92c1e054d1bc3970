//! The faults that environment variables can inject into the fake dkron. These checks do not run against real dkron.

use std::thread;

use libtest_mimic::Failed;
use nix::sys::signal::Signal;

use super::Check;
use super::node::{Node, TestEnv, poll, seconds};
use super::rpc::timeout_now;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("crashes during a leadership transfer (injected fault)", 3..=4, crashes_on_transfer),
    Check::new("ignores TimeoutNow (injected fault)", 3..=4, ignores_timeout_now),
    Check::new("rejects a plain-text TimeoutNow (injected fault)", 4..=4, rejects_plain_text_raft),
    Check::new("ignores SIGTERM and SIGINT (injected fault)", 3..=4, ignores_signals),
    Check::new("never finishes leaving (injected fault)", 3..=4, hangs_while_leaving),
];

/// Starts three servers with the environment variable `fault` set. The first server is the leader.
fn start_cluster(env: &TestEnv, fault: &str) -> Result<Vec<Node>, Failed> {
    let config = env.write("reconcile.yml", "reconcileinterval: 1s\n");
    let join = format!("--retry-join={}", env.address(1));
    let variables = [(fault, "1")];
    let start = |number: u8, expect: &str| {
        env.start_with(number, number, &["--server", &join, "--config", &config, expect], &variables)
    };
    let first = start(1, "--bootstrap-expect=1");
    poll(seconds(10), || first.is_leader().then_some(())).ok_or("the server did not become the leader")?;
    let nodes = vec![first, start(2, "--bootstrap-expect=0"), start(3, "--bootstrap-expect=0")];
    let all_know_leader = || nodes.iter().all(|node| node.leader().is_some()).then_some(());
    poll(seconds(10), all_know_leader).ok_or("not all servers know a leader")?;
    Ok(nodes)
}

fn crashes_on_transfer(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = start_cluster(&env, "DKRON_STANDIN_CRASH_ON_HANDOVER")?;
    timeout_now(&nodes[1])?;
    assert_eq!(nodes[0].wait_for_exit(seconds(5)), Some(1));
    let expected =
        "level=fatal msg=\"agent: error applying SetExecutionType\" error=\"leadership lost while committing log\"";
    assert!(nodes[0].log().contains(expected), "{}", nodes[0].log());
    poll(seconds(3), || nodes[1].is_leader().then_some(())).ok_or("no leader")?;
    Ok(())
}

fn ignores_timeout_now(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = start_cluster(&env, "DKRON_STANDIN_REFUSE_HANDOVER")?;
    assert_eq!(timeout_now(&nodes[1])?.first(), Some(&0xa0));
    thread::sleep(seconds(1));
    assert!(nodes[0].is_leader());
    Ok(())
}

fn rejects_plain_text_raft(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = start_cluster(&env, "DKRON_STANDIN_RAFT_TLS")?;
    assert!(timeout_now(&nodes[1]).unwrap_or_default().is_empty());
    thread::sleep(seconds(1));
    assert!(nodes[0].is_leader());
    Ok(())
}

fn ignores_signals(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = start_cluster(&env, "DKRON_STANDIN_HANG_ON_TERM")?;
    nodes[1].signal(Signal::SIGTERM);
    nodes[1].signal(Signal::SIGINT);
    assert!(nodes[1].keeps_running(seconds(2)));
    assert!(nodes[1].get("/health").is_some());
    Ok(())
}

fn hangs_while_leaving(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = start_cluster(&env, "DKRON_STANDIN_HANG_ON_LEAVE")?;
    thread::scope(|scope| {
        let leaving = scope.spawn(|| nodes[1].post("/v1/leave", ""));
        thread::sleep(seconds(4));
        assert!(!leaving.is_finished(), "the leave request returned");
        assert_eq!(nodes[0].member(&nodes[1].name)["statusText"], "alive");
        nodes[1].signal(Signal::SIGKILL);
    });
    Ok(())
}
