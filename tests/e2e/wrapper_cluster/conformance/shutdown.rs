//! How a server stops: by leaving the cluster through the API or the CLI, or on a signal.

use std::time::Instant;

use libtest_mimic::Failed;
use nix::sys::signal::Signal;
use test_support::time_limits;

use super::Check;
use super::cluster::{form_cluster, leader_and_follower};
use super::http_api::start_single_server;
use super::node::{TestEnv, poll, seconds};
use super::rpc::{list_peers, run_cli};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("leaves within seconds, and keeps running outside the cluster", 3..=4, keeps_running_after_it_leaves),
    Check::new("leaves through the CLI", 3..=4, leaves_through_the_cli),
    Check::new("exits immediately on a signal, without leaving", 3..=4, exits_immediately_on_a_signal),
    Check::new("waits for its own running jobs on SIGTERM", 4..=4, waits_for_its_jobs_on_sigterm),
    Check::new(
        "elects a new leader when the leader leaves, and removes the old one",
        3..=4,
        replaces_a_leader_that_leaves,
    ),
];

fn keeps_running_after_it_leaves(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut nodes = form_cluster(&env, 3, &[])?;
    let follower_index = nodes.iter().position(|node| !node.is_leader()).ok_or("no follower")?;
    let mut leaving = nodes.remove(follower_index);
    let started = Instant::now();
    let response = leaving.post("/v1/leave", "").ok_or("no response")?;
    let elapsed = started.elapsed().as_secs_f64();
    assert_eq!(response.status, 200);
    assert!((1.0..4.0).contains(&elapsed), "{elapsed} s");
    // The response to `/v1/leave` only lists the servers whose join the leaving node has seen. It may lack some
    // servers, so check its entries but not their number.
    let remaining = response.json_or_null();
    for server in remaining["global"].as_array().into_iter().flatten() {
        assert_ne!(server["Name"], leaving.name.as_str(), "{remaining}");
        assert_eq!((&server["Port"], &server["ID"]), (&6868.into(), &server["Name"]));
    }
    for node in &nodes {
        let has_left = || (node.member(&leaving.name)["statusText"] == "left").then_some(());
        poll(seconds(2), has_left).ok_or("another server did not see the leave")?;
        assert_eq!(node.member(&leaving.name)["Status"], 3);
    }
    assert!(!leaving.is_listening(8946), "the gossip port is still open");
    let leader = leaving.get("/v1/leader").ok_or("no response")?;
    assert_eq!((leader.status, leader.body.as_str()), (500, "null"));
    assert_eq!(leaving.get("/v1/isleader").map(|response| response.status), Some(404));
    assert_eq!(leaving.get("/health").map(|response| response.status), Some(200));
    let jobs_status = if subject.major_version == 3 { 200 } else { 500 };
    assert_eq!(
        leaving.get("/v1/jobs").map(|response| (response.status, response.body)),
        Some((jobs_status, String::new()))
    );
    assert_eq!(list_peers(subject, &leaving).len(), 3);
    assert!(list_peers(subject, &leaving).iter().all(|peer| peer[3] == "follower"));
    // Leaving a second time fails.
    let second_leave = leaving.post("/v1/leave", "").ok_or("no response")?;
    assert_eq!((second_leave.status, second_leave.header("Content-Type")), (500, "text/plain; charset=utf-8"));
    assert!(second_leave.body.starts_with('{'), "{}", second_leave.body);
    let second_leave = run_cli(subject, &["leave", "--rpc-addr", &leaving.rpc_address()], &[]);
    assert_eq!(
        (second_leave.code, second_leave.stdout.as_str()),
        (Some(1), "rpc error: code = Unknown desc = database closed\n")
    );
    leaving.signal(Signal::SIGTERM);
    assert_eq!(leaving.wait_for_exit(seconds(3)), Some(0));
    Ok(())
}

fn leaves_through_the_cli(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = start_single_server(&env)?;
    let output = run_cli(subject, &["leave", &format!("--rpc-addr={}", node.rpc_address())], &[]);
    assert_eq!((output.code, output.stdout.as_str()), (Some(0), ""));
    match subject.major_version {
        3 => assert_eq!(output.stderr, ""),
        _ => assert!(output.stderr.ends_with("level=info msg=\"Left the cluster successfully\"\n"), "{output:?}"),
    }
    assert_eq!(node.member("dkron-1")["statusText"], "left");
    assert!(node.keeps_running(seconds(1)), "dkron exited after leaving");
    // The response to a second `/v1/leave` lists no servers, because none remain.
    let second_leave = node.post("/v1/leave", "").ok_or("no response")?;
    assert_eq!((second_leave.status, second_leave.body.as_str()), (500, "{}"));
    Ok(())
}

fn exits_immediately_on_a_signal(subject: &Subject) -> Result<(), Failed> {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let env = TestEnv::new(subject);
        let mut node = start_single_server(&env)?;
        let started = Instant::now();
        node.signal(signal);
        assert_eq!(node.wait_for_exit(seconds(5)), Some(0));
        time_limits::assert_below(started.elapsed(), seconds(2), &format!("the exit on {signal}"));
        let log = node.log();
        assert!(
            log.contains("Caught signal: ") && !log.contains("Serf shutdown detected"),
            "dkron did not log the signal, or left the cluster:\n{log}"
        );
    }
    Ok(())
}

fn waits_for_its_jobs_on_sigterm(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = start_single_server(&env)?;
    let job = r#"{"name":"long","schedule":"@every 1s","concurrency":"forbid","executor":"shell",
        "executor_config":{"command":"sleep 6","shell":"true"}}"#;
    assert_eq!(node.post("/v1/jobs", job).map(|response| response.status), Some(201));
    let running_job = || node.get("/v1/busy").filter(|response| response.header("X-Total-Count") == "1");
    let busy = poll(seconds(4), running_job).ok_or("the job did not start")?.json_or_null();
    assert_eq!((&busy[0]["job_name"], &busy[0]["node_name"]), (&"long".into(), &"dkron-1".into()));
    assert_eq!(busy[0]["finished_at"], "0001-01-01T00:00:00Z");
    node.signal(Signal::SIGTERM);
    assert!(node.keeps_running(seconds(2)), "dkron did not wait for its job");
    assert_eq!(node.wait_for_exit(seconds(10)), Some(0));
    Ok(())
}

fn replaces_a_leader_that_leaves(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    let (leader, _) = leader_and_follower(&nodes)?;
    assert_eq!(leader.post("/v1/leave", "").map(|response| response.status), Some(200));
    let others: Vec<_> = nodes.iter().filter(|node| node.name != leader.name).collect();
    poll(seconds(6), || others.iter().any(|node| node.is_leader()).then_some(())).ok_or("no leader")?;
    // The new leader removes the server that left from the Raft configuration, when it first reconciles that
    // configuration with the Serf members.
    poll(seconds(4), || (list_peers(subject, others[0]).len() == 2).then_some(()))
        .ok_or("the server that left is still a voter")?;
    Ok(())
}
