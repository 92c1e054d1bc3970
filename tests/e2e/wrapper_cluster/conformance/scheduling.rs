//! Checks what dkron reports about its scheduler, its jobs and their executions. The sidecar derives missed runs from
//! these reports.

use std::thread;

use k8s_openapi::jiff::civil::{Date, Weekday};
use k8s_openapi::jiff::tz::Offset;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::Check;
use super::cluster::{form_cluster, leader_and_follower};
use super::http_api::start_single_server;
use super::jobs::{create_job, executions, next_run, stored_job};
use super::node::{Node, TestEnv, poll, seconds, watch};
use super::rpc::timeout_now;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("reports scheduler_started only while its scheduler runs", 3..=4, reports_its_scheduler),
    Check::new("sets next for descriptors when a job is created", 4..=4, computes_descriptors),
    Check::new("sets next by either day field if both are restricted", 4..=4, combines_day_fields),
    Check::new("does not advance next when it skips a forbid job", 4..=4, keeps_next_when_skipping),
    Check::new("returns the end of an output for output_size_limit", 4..=4, truncates_output),
];

/// The value of `scheduler_started`. It is on a line of its own, and may be followed by a comma.
fn scheduler_started(node: &Node) -> Option<u8> {
    // The suite's own client cannot decode this response, which real dkron sends in chunks.
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).timeout_global(Some(seconds(5))).build());
    let response = agent.get(format!("http://{}:8080/debug/vars", node.address)).call().ok()?;
    let body = response.into_body().read_to_string().ok()?;
    assert!(body.starts_with("{\n\"") && body.ends_with("\n}\n"), "{body}");
    body.lines().find_map(|line| line.strip_prefix("\"scheduler_started\": "))?.trim_end_matches(',').parse().ok()
}

/// Starts a single server, and waits for its scheduler.
pub fn start_leader(env: &TestEnv, host: u8, args: &[&str]) -> Result<Node, Failed> {
    let node = env.start_server(1, host, &[host], &[&["--bootstrap-expect=1"], args].concat());
    wait_for_scheduler(&node)?;
    Ok(node)
}

pub fn wait_for_scheduler(node: &Node) -> Result<(), Failed> {
    let started = poll(seconds(30), || (scheduler_started(node) == Some(1)).then_some(()));
    Ok(started.ok_or_else(|| format!("the scheduler did not start:\n{}", node.log()))?)
}

fn wait_for_only_scheduler(nodes: &[Node], leader: &Node) -> Result<(), Failed> {
    let is_expected = |node: &Node| scheduler_started(node) == Some(u8::from(node.name == leader.name));
    poll(seconds(15), || nodes.iter().all(is_expected).then_some(())).ok_or_else(|| {
        let values: Vec<_> = nodes.iter().map(scheduler_started).collect();
        format!("{} is the leader, but scheduler_started is {values:?}", leader.name).into()
    })
}

fn reports_its_scheduler(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &[])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    wait_for_only_scheduler(&nodes, leader)?;
    let transferred = poll(seconds(15), || {
        timeout_now(follower).ok()?;
        watch(seconds(2), || follower.is_leader().then_some(()))
    });
    transferred.ok_or("leadership did not move")?;
    wait_for_only_scheduler(&nodes, follower)?;
    follower.post("/v1/leave", "").ok_or("no response")?;
    assert_eq!(scheduler_started(follower), Some(0));
    Ok(())
}

/// Creates a disabled job, and checks its `next` against `expected`, which maps the time of creation to the due time.
fn assert_next(node: &Node, schedule: &str, expected: impl Fn(Timestamp) -> Option<Timestamp>) -> Result<(), Failed> {
    let before = Timestamp::now();
    create_job(node, &json!({"name": "job", "schedule": schedule, "disabled": true, "executor": "shell"}))?;
    let next = next_run(node, "job")?;
    let candidates = [expected(before), expected(Timestamp::now())];
    assert!(candidates.contains(&next), "{schedule}: {next:?} is not in {candidates:?}");
    Ok(())
}

fn computes_descriptors(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for (schedule, period) in [("@minutely", 60), ("@hourly", 3600), ("@daily", 86_400)] {
        assert_next(&node, schedule, |now| Timestamp::from_second((now.as_second() / period + 1) * period).ok())?;
    }
    assert_next(&node, "@at 2090-01-02T03:04:05+02:00", |_| "2090-01-02T01:04:05Z".parse().ok())?;
    assert_next(&node, "@at 2020-01-02T03:04:05Z", |_| None)?;
    assert_next(&node, "@manually", |_| None)?;
    let job = stored_job(&node, "job")?;
    assert_eq!((&job["starts_at"], &job["expires_at"]), (&Value::Null, &Value::Null));
    Ok(())
}

/// The first midnight in UTC after `now` whose date matches.
fn next_midnight(now: Timestamp, matches: impl Fn(Date) -> bool) -> Option<Timestamp> {
    let today = Timestamp::from_second(now.as_second() / 86_400 * 86_400).ok()?;
    let mut midnights = (1..4000).map(|days| today + SignedDuration::from_hours(24 * days));
    midnights.find(|midnight| matches(Offset::UTC.to_datetime(*midnight).date()))
}

fn combines_day_fields(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for number in 0..7 {
        let weekday = Weekday::from_sunday_zero_offset(number)?;
        let check = |days: &str, matches: &dyn Fn(Date) -> bool| {
            assert_next(&node, &format!("0 0 0 {days} * {number}"), |now| next_midnight(now, matches))
        };
        check("5,10,15,20,25,30", &|date| date.day() % 5 == 0 || date.weekday() == weekday)?;
        // A star with a step counts as a restriction.
        check("*/2", &|date| date.day() % 2 == 1 || date.weekday() == weekday)?;
        check("*", &|date| date.weekday() == weekday)?;
        check("?", &|date| date.weekday() == weekday)?;
    }
    assert_next(&node, "0 0 0 13 * *", |now| next_midnight(now, |date| date.day() == 13))
}

fn keeps_next_when_skipping(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for concurrency in ["forbid", "allow"] {
        let job = json!({"name": concurrency, "schedule": "@every 1s", "concurrency": concurrency,
            "executor": "shell", "executor_config": {"command": "sleep 60"}});
        create_job(&node, &job)?;
    }
    poll(seconds(10), || executions(&node, "forbid").pop()).ok_or("the job did not start")?;
    let next = next_run(&node, "forbid")?.ok_or("the job has no next run")?;
    thread::sleep(seconds(4));
    assert_eq!(next_run(&node, "forbid")?, Some(next));
    assert!(next_run(&node, "allow")? > Some(next));
    Ok(())
}

fn truncates_output(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let config = json!({"command": "printf abcdef"});
    create_job(
        &node,
        &json!({"name": "job", "schedule": "@manually", "executor": "shell", "executor_config": config}),
    )?;
    node.post("/v1/jobs/job/run", "").ok_or("no response")?;
    poll(seconds(5), || executions(&node, "job").pop().filter(|execution| execution["success"] == true))
        .ok_or("the run did not succeed")?;
    for (limit, output, truncated) in [(0, Value::Null, true), (2, json!("ef"), true), (6, json!("abcdef"), false)] {
        let list = node
            .get(&format!("/v1/jobs/job/executions?output_size_limit={limit}"))
            .ok_or("no response")?
            .json_or_null();
        assert_eq!((&list[0]["output"], &list[0]["output_truncated"]), (&output, &truncated.into()), "{limit}");
    }
    Ok(())
}
