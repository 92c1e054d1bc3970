//! Checks the log lines from which the wrapper learns what became of a run. They are read with the wrapper's own parser.

use dkron_ha::common::protocol::run_log::{LineKind, NO_JOB, job_key};
use dkron_ha::wrapper::output::log_line::{ParsedLine, RECORDED_LEVEL_FLAG, RunLine, RunLineReader, field};
use libtest_mimic::Failed;
use serde_json::{Value, json};
use test_support::pod_client::jobs::in_two_seconds;

use super::Check;
use super::jobs::{create_job, executions, tagged_servers_with_leader_last};
use super::node::{Node, TestEnv, poll, seconds};
use super::scheduling::start_leader;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("logs each run that it sends, receives, skips or has no node for", 3..=4, logs_each_run),
    Check::new("logs a run that does not reach its node as failed", 3..=4, logs_an_undelivered_run),
    Check::new("logs a failed notification as a failed run, and starts no child", 3..=4, logs_a_failed_notification),
    Check::new("logs that it skips some forbid job while a server is dead", 3..=4, logs_an_unchecked_overlap),
    Check::new("applies its last log level to the lines that name a node", 3..=4, applies_the_last_level),
];

fn lines(node: &Node, job: u64) -> Vec<LineKind> {
    let log = node.log();
    let mut reader = RunLineReader::default();
    log.lines()
        .flat_map(|line| reader.read(ParsedLine::new(line)))
        .filter(|line| line.job == job)
        .map(|RunLine { kind, .. }| kind)
        .collect()
}

/// Waits until the lines about a job begin with `expected`.
fn wait_for_lines(node: &Node, job: u64, expected: &[LineKind]) -> Result<(), Failed> {
    let found = poll(seconds(45), || lines(node, job).starts_with(expected).then_some(()));
    Ok(found.ok_or_else(|| format!("expected {expected:?}, but found {:?} in:\n{}", lines(node, job), node.log()))?)
}

/// Starts a single server, and waits until it accepts jobs.
fn start(env: &TestEnv, flags: &[&str]) -> Result<Node, Failed> {
    let node = start_leader(env, 1, flags)?;
    wait_for_lines(&node, NO_JOB, &[LineKind::Started, LineKind::SchedulerStarting])?;
    poll(seconds(10), || create(&node, "idle", &json!({"schedule": "@manually"})).ok()).ok_or("no job is accepted")?;
    Ok(node)
}

/// Creates a shell job that is due once, within two seconds, unless `fields` say otherwise.
fn create(node: &Node, name: &str, fields: &Value) -> Result<(), Failed> {
    let command = json!({"shell": "true", "command": "sleep 1.5"});
    let mut job = json!({"name": name, "schedule": in_two_seconds()?, "executor": "shell", "executor_config": command});
    json_patch::merge(&mut job, fields);
    create_job(node, &job)
}

fn logs_each_run(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start(&env, &[])?;
    create(&node, "bücher", &json!({}))?;
    create(&node, "nowhere", &json!({"tags": {"gpu": "yes"}}))?;
    let endless = json!({"command": "sleep 600"});
    create(&node, "slow", &json!({"schedule": "*/3 * * * * *", "concurrency": "forbid", "executor_config": endless}))?;
    wait_for_lines(&node, job_key("slow"), &[LineKind::Sent, LineKind::Received, LineKind::Skipped])?;
    wait_for_lines(&node, job_key("nowhere"), &[LineKind::NoNode])?;
    poll(seconds(10), || executions(&node, "b%C3%BCcher").pop().filter(|run| run["success"] == true))
        .ok_or("no result")?;
    assert_eq!(lines(&node, job_key("bücher")), [LineKind::Sent, LineKind::Received]);
    Ok(())
}

fn logs_an_undelivered_run(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start(&env, if subject.is_at_least_4_1() { &["--agent-run-max-retries=1"] } else { &[] })?;
    let join = format!("--retry-join={}", node.address);
    let agent = env.start(2, 2, &[&join, "--tag=kind=deaf", "--advertise-rpc-port=6869"]);
    let has_joined = || node.member(&agent.name)["Tags"]["rpc_addr"].as_str().map(drop);
    poll(seconds(10), has_joined).ok_or("the agent did not join")?;
    create(&node, "undelivered", &json!({"tags": {"kind": "deaf"}}))?;
    let retry = subject.is_at_least_4_1().then_some(LineKind::Redialing);
    let expected = [&[LineKind::Sent], retry.as_slice(), &[LineKind::Unreachable, LineKind::Failed]].concat();
    wait_for_lines(&node, job_key("undelivered"), &expected)?;
    assert_eq!(lines(&agent, job_key("undelivered")), []);
    Ok(())
}

fn logs_a_failed_notification(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let endpoint = format!("--webhook-endpoint=http://{}:9/", env.address(9));
    let node = start(&env, &[&endpoint, "--webhook-payload={}"])?;
    create(&node, "child", &json!({"parent_job": "idle"}))?;
    create(&node, "idle", &json!({"dependent_jobs": ["child"]}))?;
    wait_for_lines(&node, job_key("idle"), &[LineKind::Sent, LineKind::Received, LineKind::Failed])?;
    assert_eq!(executions(&node, "idle")[0]["success"], true);
    assert_eq!(lines(&node, job_key("child")), []);
    Ok(())
}

fn logs_an_unchecked_overlap(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let [mut follower, _other, leader] = tagged_servers_with_leader_last(&env)?;
    let quick = json!({"command": "true"});
    let tags = json!({"pod": leader.name});
    create(
        &leader,
        "tick",
        &json!({"schedule": "* * * * * *", "concurrency": "forbid", "tags": tags, "executor_config": quick}),
    )?;
    wait_for_lines(&leader, job_key("tick"), &[LineKind::Sent])?;
    follower.kill();
    let is_logged = || lines(&leader, NO_JOB).contains(&LineKind::OverlapUnchecked).then_some(());
    Ok(poll(seconds(30), is_logged).ok_or_else(|| format!("no such line in:\n{}", leader.log()))?)
}

fn applies_the_last_level(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    drop(start(&env, &["--log-level=warn", RECORDED_LEVEL_FLAG])?);
    let quiet = start_leader(&env, 2, &["--log-level=WARN"])?;
    poll(seconds(10), || create(&quiet, "nowhere", &json!({"tags": {"gpu": "yes"}})).ok())
        .ok_or("no job is accepted")?;
    wait_for_lines(&quiet, job_key("nowhere"), &[LineKind::NoNode])?;
    let log = quiet.log();
    let info: Vec<_> = log.lines().filter(|line| field(line, "level") == Some("info")).collect();
    assert!(!info.is_empty() && info.iter().all(|line| field(line, "node").is_none()), "{log}");
    Ok(())
}
