//! Checks when dkron keeps and when it loses a job run that is in progress while a server stops. The wrapper's shutdown
//! relies on this behaviour.

use std::net::Ipv4Addr;
use std::thread;

use libtest_mimic::Failed;
use nix::sys::signal::Signal;
use serde_json::Value;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;

use super::Check;
use super::jobs::{executions, tagged_servers_with_leader_last};
use super::node::{Node, TestEnv, poll, seconds, watch};
use super::rpc::timeout_now;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("records a result that passes through a former leader", 4..=4, records_a_forwarded_result),
    Check::new(
        "loses a result once its dispatcher has left, which blocks a forbid job",
        4..=4,
        loses_the_result_without_its_dispatcher,
    ),
    Check::new("waits on SIGTERM for a run that /v1/busy no longer lists", 4..=4, waits_for_an_unlisted_run),
    Check::new(
        "stops scheduling and waits for its runs when it leaves as the leader",
        4..=4,
        waits_for_runs_when_the_leader_leaves,
    ),
];

const JOB: &str = "slow";

/// Three servers. `dispatcher` is the leader, and has just started a 12 s HTTP job with `concurrency: forbid` on
/// `runner`.
struct Fixture {
    dispatcher: Node,
    runner: Node,
    other: Node,
    ledger: Ledger,
}

impl Fixture {
    fn new(env: &TestEnv) -> Result<Self, Failed> {
        let [other, runner, dispatcher] = tagged_servers_with_leader_last(env)?;
        let ledger = Ledger::start(Ipv4Addr::LOCALHOST)?;
        let schedule = Schedule::Every { period: 2, offset: 0 };
        let job = Job::new(JOB, schedule, 12, &Tag::new("pod", &runner.name)).over_http();
        dispatcher.post("/v1/jobs", &job.definition(ledger.address).to_string()).ok_or("no response")?;
        poll(seconds(10), || executions(&other, JOB).pop()).ok_or("the job did not start")?;
        Ok(Self { dispatcher, runner, other, ledger })
    }

    fn transfer_leadership(&self) -> Result<(), Failed> {
        let transferred = poll(seconds(10), || {
            timeout_now(&self.other).ok()?;
            watch(seconds(1), || self.other.is_leader().then_some(()))
        });
        Ok(transferred.ok_or("leadership did not move")?)
    }

    fn first_run_succeeded(&self) -> Option<()> {
        let succeeded = |execution: &Value| execution["success"] == true && execution["output"] == "run-0";
        executions(&self.other, JOB).iter().any(succeeded).then_some(())
    }
}

fn leave(node: &Node) {
    assert_eq!(node.post("/v1/leave", "").map(|response| response.status), Some(200));
}

fn busy(node: &Node) -> Option<Vec<Value>> {
    node.get("/v1/busy")?.json_or_null().as_array().cloned()
}

fn records_a_forwarded_result(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fixture = Fixture::new(&env)?;
    fixture.transfer_leadership()?;
    let run = busy(&fixture.dispatcher).and_then(|mut runs| runs.pop()).ok_or("the run is not listed")?;
    assert_eq!(run["node_name"], fixture.runner.name);
    let dispatched = std::time::Duration::from_nanos(run["group"].as_u64().ok_or("no group")?);
    let delay = fixture.ledger.runs()[0].started.checked_sub(dispatched);
    assert!(delay.is_some_and(|delay| delay < seconds(10)), "`group` is the Unix time of the dispatch: {run}");
    Ok(poll(seconds(20), || fixture.first_run_succeeded()).ok_or("the result was not recorded")?)
}

fn loses_the_result_without_its_dispatcher(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fixture = Fixture::new(&env)?;
    fixture.transfer_leadership()?;
    leave(&fixture.dispatcher);
    poll(seconds(20), || fixture.ledger.runs()[0].ended.then_some(())).ok_or("the run did not end")?;
    thread::sleep(seconds(5));
    assert_eq!(fixture.first_run_succeeded(), None);
    assert_eq!(fixture.ledger.runs().len(), 1, "the job is blocked");
    Ok(())
}

fn waits_for_an_unlisted_run(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut fixture = Fixture::new(&env)?;
    fixture.transfer_leadership()?;
    leave(&fixture.dispatcher);
    fixture.dispatcher.kill();
    assert_eq!(poll(seconds(5), || busy(&fixture.runner)), Some(Vec::new()));
    fixture.runner.signal(Signal::SIGTERM);
    assert_eq!(fixture.runner.wait_for_exit(seconds(30)), Some(0));
    assert!(fixture.ledger.runs()[0].ended, "dkron exited before its run had ended");
    Ok(())
}

fn waits_for_runs_when_the_leader_leaves(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let fixture = Fixture::new(&env)?;
    thread::scope(|scope| {
        scope.spawn(|| fixture.dispatcher.post("/v1/leave", ""));
        thread::sleep(seconds(3));
        assert!(fixture.dispatcher.is_leader(), "Raft stops only after the run has ended");
        poll(seconds(30), || fixture.first_run_succeeded()).ok_or("the result was not recorded")?;
        Ok(poll(seconds(5), || (!fixture.dispatcher.is_leader()).then_some(()))
            .ok_or("the dispatcher is still the leader")?)
    })
}
