//! Checks how dkron schedules jobs, records their results, and loses results. The scenarios' measurements rely on this
//! behaviour.
//!
//! These checks need dkron 4. In dkron 3 the job executors are separate programs, so a dkron 3 executable cannot run
//! jobs by itself.

use std::thread;

use k8s_openapi::jiff::Timestamp;
use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::Check;
use super::cluster::{form_cluster, leader_and_follower};
use super::http_api::start_single_server;
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("runs jobs on schedule", 4..=4, runs_jobs_on_schedule),
    Check::new("records the output and status of a failed command", 4..=4, records_a_failed_command),
    Check::new("selects the nodes for a job by its tags", 4..=4, selects_nodes_by_tag),
    Check::new(
        "requires parents first, and runs a child twice if its parent already listed it",
        4..=4,
        runs_a_child_twice_if_listed_twice,
    ),
    Check::new(
        "paginates jobs, and does not run one that is scheduled in the past",
        4..=4,
        paginates_and_skips_past_schedules,
    ),
    Check::new(
        "never records the result of a run on a leader that has left",
        4..=4,
        loses_the_result_when_the_leader_leaves,
    ),
];

fn job_json(name: &str, schedule: &str, command: &str, tags: &Value) -> String {
    json!({"name": name, "schedule": schedule, "executor": "shell", "tags": tags,
        "executor_config": {"command": command, "shell": "true"}})
    .to_string()
}

/// Creates or replaces a job.
pub fn create_job(node: &Node, job: &Value) -> Result<(), Failed> {
    let response = node.post("/v1/jobs", &job.to_string()).ok_or("no response")?;
    if response.status == 201 { Ok(()) } else { Err(format!("dkron rejected {job}: {}", response.body).into()) }
}

pub fn stored_job(node: &Node, job: &str) -> Result<Value, Failed> {
    let response = node.get(&format!("/v1/jobs/{job}")).filter(|response| response.status == 200);
    Ok(response.ok_or_else(|| format!("cannot read the job {job}"))?.json_or_null())
}

/// A job's `next`, or `None` if that is Go's zero time.
pub fn next_run(node: &Node, job: &str) -> Result<Option<Timestamp>, Failed> {
    let next: Timestamp = stored_job(node, job)?["next"].as_str().unwrap_or_default().parse()?;
    Ok(Some(next).filter(|next| *next > Timestamp::UNIX_EPOCH))
}

/// Lists a job's executions, newest first.
pub fn executions(node: &Node, job: &str) -> Vec<Value> {
    let response = node.get(&format!("/v1/jobs/{job}/executions"));
    response.and_then(|response| response.json_or_null().as_array().cloned()).unwrap_or_default()
}

fn runs_jobs_on_schedule(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    assert_eq!(
        node.post("/v1/jobs", &job_json("tick", "@every 1s", "date", &Value::Null)).map(|response| response.status),
        Some(201)
    );
    assert_eq!(
        node.post("/v1/jobs", &job_json("cron", "*/2 * * * * *", "date", &Value::Null)).map(|response| response.status),
        Some(201)
    );
    thread::sleep(seconds(6));
    let tick_executions = executions(&node, "tick");
    assert!((4..=7).contains(&tick_executions.len()), "{}", tick_executions.len());
    for execution in &tick_executions[1..] {
        let started = execution["started_at"].as_str().unwrap_or_default();
        // Each run must start within the first half of the second in which it is due.
        assert!(started.split('.').nth(1).is_none_or(|part| part < "5"), "{started}");
        assert_eq!((&execution["success"], &execution["node_name"]), (&true.into(), &"dkron-1".into()));
        assert_ne!(execution["finished_at"], "0001-01-01T00:00:00Z");
    }
    assert!((2..=4).contains(&executions(&node, "cron").len()));
    let stored = node.get("/v1/jobs/tick").ok_or("no response")?.json_or_null();
    assert_eq!(stored["status"], "success");
    assert!(stored["success_count"].as_u64().is_some_and(|count| count >= 4), "{stored}");
    Ok(())
}

fn records_a_failed_command(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    node.post("/v1/jobs", &job_json("bad", "@manually", "echo hello; exit 3", &Value::Null)).ok_or("no response")?;
    let response = node.post("/v1/jobs/bad/run", "").ok_or("no response")?;
    assert_eq!((response.status, response.header("Location")), (200, "/v1/jobs/bad/run"));
    let execution = poll(seconds(3), || executions(&node, "bad").pop()).ok_or("nothing was recorded")?;
    assert_eq!((&execution["success"], &execution["attempt"]), (&false.into(), &1.into()));
    let output = execution["output"].as_str().unwrap_or_default();
    assert!(output.contains("exit status 3") && output.contains("hello"), "{output}");
    let job = node.get("/v1/jobs/bad").ok_or("no response")?.json_or_null();
    assert_eq!((&job["status"], &job["error_count"]), (&"failed".into(), &1.into()));
    assert_eq!(stored_job(&node, "b%61d")?["name"], "bad", "a name in a path is percent-decoded");
    let deleted = node.request("DELETE", "/v1/jobs/bad", "");
    let deleted_again = node.request("DELETE", "/v1/jobs/bad", "");
    assert_eq!(
        (deleted.map(|response| response.status), deleted_again.map(|response| response.status)),
        (Some(200), Some(404))
    );
    Ok(())
}

fn runs_a_child_twice_if_listed_twice(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let create = |name, extra_fields: &str| {
        let job = job_json(name, "@manually", "true", &Value::Null).replacen('{', &format!("{{{extra_fields},"), 1);
        node.post("/v1/jobs", &job).map(|response| response.status)
    };
    assert_eq!(create("child", r#""parent_job":"parent""#), Some(404));
    assert_eq!(create("parent", r#""dependent_jobs":["child"],"dkron_ha_dependent_jobs":["x"]"#), Some(201));
    assert_eq!(create("child", r#""parent_job":"parent""#), Some(201));
    assert_eq!(
        node.get("/v1/jobs/parent").ok_or("no response")?.json_or_null()["dependent_jobs"],
        json!(["child", "child"])
    );
    node.post("/v1/jobs/parent/run", "").ok_or("no response")?;
    Ok(poll(seconds(10), || (executions(&node, "child").len() == 2).then_some(()))
        .ok_or("the child job did not run twice")?)
}

fn paginates_and_skips_past_schedules(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for name in ["c", "a", "b"] {
        node.post("/v1/jobs", &job_json(name, "@at 2020-01-01T00:00:00Z", "true", &Value::Null))
            .ok_or("no response")?;
    }
    for (query, expected) in [("_start=0&_end=2", "ab"), ("_start=1&_end=9", "bc"), ("_start=3&_end=9", "")] {
        let page = node.get(&format!("/v1/jobs?{query}")).ok_or("no response")?.json_or_null();
        let names: String = page
            .as_array()
            .ok_or("the response is not a list")?
            .iter()
            .filter_map(|job| job["name"].as_str())
            .collect();
        assert_eq!(names, expected);
    }
    thread::sleep(seconds(2));
    assert!(executions(&node, "a").is_empty());
    Ok(())
}

fn selects_nodes_by_tag(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = form_cluster(&env, 3, &["--tag=any=yes"])?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    for (name, tags, count) in [("all", json!({"any": "yes"}), 3), ("one", json!({"any": "yes:1"}), 1)] {
        // A follower also accepts new jobs.
        follower.post("/v1/jobs", &job_json(name, "@manually", "true", &tags)).ok_or("no response")?;
        leader.post(&format!("/v1/jobs/{name}"), "").ok_or("no response")?;
        let done = || {
            let recorded = executions(follower, name);
            (recorded.len() == count && recorded.iter().all(|execution| execution["success"] == true)).then_some(())
        };
        poll(seconds(4), done).ok_or_else(|| format!("{name}: {:?}", executions(follower, name)))?;
    }
    Ok(())
}

/// Starts three servers, and waits for a leader. Each server has its name in the dkron tag `pod`, so that a job can
/// target it.
pub fn tagged_servers(env: &TestEnv) -> Result<Vec<Node>, Failed> {
    let mut nodes = Vec::new();
    for host in 1..=3 {
        let tag = format!("--tag=pod=dkron-{host}");
        nodes.push(env.start_server(host, host, &[1], &["--bootstrap-expect=3", &tag]));
        assert!(nodes.last().is_some_and(|node| node.wait_for_tags(seconds(15))));
    }
    poll(seconds(20), || nodes.iter().all(|node| node.leader().is_some()).then_some(())).ok_or("no leader")?;
    Ok(nodes)
}

/// Like [`tagged_servers`], and returns the two followers and then the leader.
pub fn tagged_servers_with_leader_last(env: &TestEnv) -> Result<[Node; 3], Failed> {
    let mut nodes = tagged_servers(env)?;
    nodes.sort_by_cached_key(Node::is_leader);
    Ok(nodes.try_into().map_err(|_| "not three servers")?)
}

fn loses_the_result_when_the_leader_leaves(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let nodes = tagged_servers(&env)?;
    let (leader, follower) = leader_and_follower(&nodes)?;
    let leader_tag = json!({"pod": leader.name});
    leader.post("/v1/jobs", &job_json("long", "@manually", "sleep 5", &leader_tag)).ok_or("no response")?;
    thread::scope(|scope| {
        scope.spawn(|| leader.post("/v1/jobs/long", ""));
        poll(seconds(4), || executions(follower, "long").pop()).ok_or("the job did not start")?;
        assert_eq!(leader.post("/v1/leave", "").map(|response| response.status), Some(200));
        thread::sleep(seconds(7));
        let execution = executions(follower, "long").pop().ok_or("the execution is no longer listed")?;
        assert_eq!((&execution["finished_at"], &execution["success"]), (&"0001-01-01T00:00:00Z".into(), &false.into()));
        Ok(())
    })
}
