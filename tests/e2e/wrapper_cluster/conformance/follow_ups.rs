//! Checks what the leader does after a run has ended, and how that shows in its list of runs. The wrapper's drain relies
//! on this behaviour.

use std::net::SocketAddr;
use std::thread;
use std::time::{Instant, SystemTime};

use dkron_ha::wrapper::dkron::runs::RunLister;
use dkron_ha::wrapper::server::{DispatchedRun, RunState};
use libtest_mimic::Failed;
use serde_json::{Value, json};
use test_support::pod_client::jobs::in_two_seconds;

use super::Check;
use super::http_api::start_single_server;
use super::job_updates::job;
use super::jobs::{create_job, executions, tagged_servers_with_leader_last};
use super::node::{Node, TestEnv, poll, seconds, watch};
use super::results::start_agent;
use super::rpc::timeout_now;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("starts the later children even after it has lost leadership", 4..=4, continues_a_chain_as_a_follower),
    Check::new("never starts the later children if it exits during the first", 4..=4, loses_a_chain_when_it_exits),
    Check::new("retries a failed run after a pause, and lists both attempts", 4..=4, retries_after_a_pause),
    Check::new("loses a retry if leadership moves during the pause", 4..=4, loses_a_retry_with_its_leadership),
    Check::new("retries a run whose stream broke only since 4.1", 4..=4, retries_a_broken_stream_since_4_1),
];

/// Three servers. All jobs run on `runner`.
struct Fixture {
    leader: Node,
    runner: Node,
    successor: Node,
}

impl Fixture {
    fn new(env: &TestEnv) -> Result<Self, Failed> {
        let [successor, runner, leader] = tagged_servers_with_leader_last(env)?;
        Ok(Self { leader, runner, successor })
    }

    /// Creates a shell job with these additional `fields`.
    fn create(&self, name: &str, command: &str, mut fields: Value) {
        let job = json!({
            "name": name, "tags": {"pod": self.runner.name}, "executor": "shell",
            "executor_config": {"shell": "true", "command": command},
        });
        json_patch::merge(&mut fields, &job);
        assert_eq!(self.leader.post("/v1/jobs", &fields.to_string()).map(|response| response.status), Some(201));
    }

    /// Waits until the first leader lists a run that meets `condition`, and returns all runs that it lists.
    fn wait_for_run(&self, condition: impl Fn(&DispatchedRun) -> bool) -> Result<Vec<DispatchedRun>, Failed> {
        let lister = RunLister::new(self.leader.name.as_str().into(), self.leader.rpc_address().parse().ok());
        let api = format!("{}:8080", self.leader.address).parse::<SocketAddr>()?.into();
        let list = || lister.list(&api, SystemTime::now(), Instant::now() + seconds(5)).ok();
        Ok(poll(seconds(30), || list().filter(|runs| runs.iter().any(&condition))).ok_or("the run was not listed")?)
    }

    /// Starts a parent with two children, and returns while the first child is running.
    fn start_chain(&self) -> Result<(), Failed> {
        self.create("parent", "true", json!({"schedule": "@manually"}));
        self.create("first", "sleep 6", json!({"parent_job": "parent"}));
        self.create("second", "true", json!({"parent_job": "parent"}));
        self.create("parent", "true", json!({"schedule": in_two_seconds()?}));
        let mut runs = self.wait_for_run(|run| &*run.job == "first")?;
        runs.sort_by_key(|run| run.job.clone());
        let runs: Vec<_> = runs.iter().map(|run| (&*run.job, run.state, run.later_siblings.join(","))).collect();
        assert_eq!(runs, [("first", RunState::Running, "second".into()), ("parent", RunState::Ended, String::new())]);
        poll(seconds(10), || executions(&self.successor, "first").pop()).ok_or("the start was not recorded")?;
        Ok(())
    }

    /// Starts a job that fails after 4 s and has one retry, and returns during the pause of 2.5 s before that retry.
    fn start_failing_job(&self) -> Result<(), Failed> {
        self.create("failing", "sleep 4; exit 1", json!({"schedule": in_two_seconds()?, "retries": 1}));
        self.wait_for_run(|run| run.state == RunState::AwaitingRetry)?;
        let has_failed = || (self.successor.get("/v1/jobs/failing")?.json_or_null()["error_count"] == 1).then_some(());
        Ok(poll(seconds(10), has_failed).ok_or("the failure was not recorded")?)
    }

    fn transfer_leadership(&self) -> Result<(), Failed> {
        let transferred = poll(seconds(10), || {
            timeout_now(&self.successor).ok()?;
            watch(seconds(1), || self.successor.is_leader().then_some(()))
        });
        Ok(transferred.ok_or("leadership did not move")?)
    }

    fn wait_for_success(&self, job: &str, limit: u64) -> Option<Value> {
        watch(seconds(limit), || executions(&self.successor, job).into_iter().find(|run| run["success"] == true))
    }
}

fn continues_a_chain_as_a_follower(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fixture = Fixture::new(&env)?;
    fixture.start_chain()?;
    fixture.transfer_leadership()?;
    fixture.wait_for_success("second", 30).ok_or("the second child did not run")?;
    Ok(())
}

fn loses_a_chain_when_it_exits(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut fixture = Fixture::new(&env)?;
    fixture.start_chain()?;
    fixture.transfer_leadership()?;
    fixture.leader.kill();
    fixture.wait_for_success("first", 30).ok_or("the first child was not recorded")?;
    assert_eq!(fixture.wait_for_success("second", 3), None);
    Ok(())
}

fn retries_after_a_pause(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fixture = Fixture::new(&env)?;
    fixture.start_failing_job()?;
    let runs = fixture.wait_for_run(|run| run.state == RunState::Running)?;
    assert_eq!(runs.iter().filter(|run| run.state == RunState::Ended).count(), 1, "{runs:?}");
    let find_retry = || executions(&fixture.leader, "failing").into_iter().find(|run| run["attempt"] == 2);
    let retry = poll(seconds(10), find_retry).ok_or("the retry was not recorded")?;
    assert_eq!(retry["node_name"], fixture.runner.name);
    Ok(())
}

fn loses_a_retry_with_its_leadership(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fixture = Fixture::new(&env)?;
    fixture.start_failing_job()?;
    fixture.transfer_leadership()?;
    assert_eq!(watch(seconds(6), || executions(&fixture.successor, "failing").get(1).cloned()), None);
    assert_eq!(executions(&fixture.successor, "failing").len(), 1);
    Ok(())
}

fn retries_a_broken_stream_since_4_1(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let server = start_single_server(&env)?;
    let mut agent = start_agent(&env, &server)?;
    let marker = env.path("started");
    let command = format!("[ -e '{0}' ] || {{ touch '{0}'; sleep 120; }}", marker.display());
    let config = json!({"shell": "true", "command": command});
    create_job(&server, &job("job", &json!({"retries": 1, "tags": {"here": "yes"}, "executor_config": config})))?;
    thread::scope(|scope| {
        // The response only comes after all retries have ended.
        let manual_run = scope.spawn(|| server.post("/v1/jobs/job/run", ""));
        poll(seconds(30), || executions(&server, "job").pop().filter(|_| marker.exists())).ok_or("no run started")?;
        agent.kill();
        // A retry goes to the same node, so that node has to return.
        let _restarted_agent = start_agent(&env, &server)?;
        assert_eq!(manual_run.join().ok().flatten().map(|response| response.status), Some(200));
        Ok::<_, Failed>(())
    })?;
    let mut attempts = executions(&server, "job");
    attempts.sort_by_key(|execution| execution["attempt"].as_u64());
    let output = attempts[0]["output"].as_str().unwrap_or_default();
    assert!(output.starts_with("grpc: Error on execution streaming"), "{output}");
    let successes: Vec<bool> = attempts.iter().map(|execution| execution["success"] == true).collect();
    assert_eq!(successes, if subject.is_at_least_4_1() { vec![false, true] } else { vec![false] });
    Ok(())
}
