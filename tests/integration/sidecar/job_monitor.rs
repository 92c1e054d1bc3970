//! The leader's sidecar reports blocked jobs and missed runs, and catches up. The cluster suite tests the closing of executions, which
//! needs dkron's gRPC API.

mod faults;
mod requests;
mod waits;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::MutexGuard;
use std::time::Duration;

use dkron_ha::common::protocol::run_log::{LineKind, LogLine, NO_JOB, job_key};
use dkron_ha::dkron::types;
use dkron_ha::job_runs::overview::response::{BlockCause, JobsStatus, SchedulerState};
use dkron_ha::job_runs::report::{Heartbeat, Outcome, Report, Stored};
use dkron_ha::sidecar::Timing;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use test_support::job_api::Job;
use test_support::wait::asynchronous::{DEFAULT_TIMEOUT, poll_until, wait_until};

use crate::fake_dkron::{FakeDkron, Scheduler, SharedDkron, parse_jobs, serve};
use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::get;
use crate::sidecar::{TestSidecar, fast_timing, wait_for_more_polls};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/jobs/leases/dkron-ha-scheduler";
const CONFIG_MAP: &str = "/api/v1/namespaces/jobs/configmaps/dkron-ha-missed-runs";
const HEARTBEAT: &str = "scheduler.dkron-ha.io/dkron";

/// Long enough for several rounds of every check, and for a job to be reported as blocked.
const SEVERAL_POLLS: Duration = Duration::from_millis(700);

fn hours_ago(hours: i64) -> Timestamp {
    Timestamp::now() - SignedDuration::from_hours(hours)
}

/// A sidecar next to a leader whose scheduler has not started yet.
struct Fixture {
    kubernetes: FakeKubernetes,
    dkron: SharedDkron,
    sidecar: TestSidecar,
}

impl Fixture {
    async fn start(jobs: BTreeMap<String, Job>, executions: Value) -> Self {
        Self::start_with_timing(jobs, executions, &fast_timing()).await
    }

    async fn start_with_timing(jobs: BTreeMap<String, Job>, executions: Value, timing: &Timing) -> Self {
        let dkron = FakeDkron { scheduler: Scheduler::Stopped, executions, ..FakeDkron::with_jobs("first", jobs) };
        let (dkron, port) = serve(dkron).await;
        let address = (Ipv4Addr::LOCALHOST, port).into();
        let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "127.0.0.1", true)]).await;
        let sidecar = TestSidecar::start(address, address, kubernetes.address, *timing).await;
        Self { kubernetes, dkron, sidecar }
    }

    /// Starts with a `forbid` job whose run started an hour ago, and has no result.
    async fn with_lost_result() -> Self {
        let job = json!({"name": "bill", "schedule": "@manually", "concurrency": "forbid", "executor": "shell"});
        let execution = json!({"job_name": "bill", "node_name": "dkron-0", "started_at": hours_ago(1)});
        Self::start(parse_jobs([job]), json!([execution])).await
    }

    /// Starts after an outage of three hours, during which the job `bill` and a disabled job were due.
    async fn after_an_outage() -> Self {
        let schedule = format!("@at {:.0}", hours_ago(1));
        let jobs = parse_jobs([
            json!({"name": "bill", "schedule": schedule}),
            json!({"name": "off", "schedule": schedule, "disabled": true}),
        ]);
        let fixture = Self::start(jobs, json!([])).await;
        let heartbeat = json!({"runningAt": hours_ago(3), "stoppedBy": hours_ago(3)}).to_string();
        let lease = json!({"metadata": {"annotations": {HEARTBEAT: heartbeat}}});
        fixture.kubernetes.state().applied.insert(LEASE.into(), lease);
        let restarted_at = (Timestamp::now() - SignedDuration::from_mins(1)).as_microsecond();
        fixture.dkron().run_log = Some(vec![LogLine { at: restarted_at, kind: LineKind::Exited, job: NO_JOB }]);
        fixture
    }

    fn dkron(&self) -> MutexGuard<'_, FakeDkron> {
        self.dkron.lock().expect("an unpoisoned lock")
    }

    /// Starts the scheduler, and gives the job `bill` an undecided run with a miss behind it.
    async fn hold_back_a_miss(&self) {
        self.dkron().scheduler = Scheduler::Started;
        wait_until("a heartbeat", || self.kubernetes.state().applied.contains_key(LEASE)).await;
        let audited_since = Timestamp::now();
        wait_until("two due times", || Timestamp::now() > audited_since + SignedDuration::from_secs(3)).await;
        self.dkron().api.jobs = parse_jobs([json!({"name": "bill", "schedule": "* * * * * *", "timezone": "UTC"})]);
        let first = Timestamp::from_second(Timestamp::now().as_second() - 1).expect("a time");

        // dkron is still trying to deliver the first run, and has found no node for the second.
        let line = |micros, kind| LogLine { at: first.as_microsecond() + micros, kind, job: job_key("bill") };
        self.dkron().run_log = Some(vec![line(9000, LineKind::Sent), line(1_009_000, LineKind::NoNode)]);
        wait_until("the miss to be held back", || self.report().marks.values().any(|mark| mark.held_back.is_some()))
            .await;
    }

    fn ask_for_catch_up(&self) {
        self.dkron().job("bill").metadata = Some([("dkron-ha.io/catch-up".into(), "2h".into())].into());
    }

    async fn status(&self) -> JobsStatus {
        let body = get(self.sidecar.port, "/v1/jobs-status").await.body;
        serde_json::from_str(&body).unwrap_or_default()
    }

    async fn wait_for_status(&self, condition: impl Fn(&JobsStatus) -> bool) {
        let is_met = poll_until(DEFAULT_TIMEOUT, Duration::from_millis(20), async || condition(&self.status().await));
        assert!(is_met.await, "unexpected status: {:?}", self.status().await);
    }

    async fn wait_for_several_polls(&self) {
        wait_for_more_polls(SEVERAL_POLLS, || self.dkron().poll_count).await;
    }

    async fn wait_until_blocked(&self, cause: BlockCause) {
        self.wait_for_status(|status| status.blocked.iter().any(|job| job.job == "bill" && job.cause == cause)).await;
    }

    fn notes(&self, reason: &str) -> Vec<String> {
        let state = self.kubernetes.state();
        state.events.iter().filter(|event| event["reason"] == reason).map(|event| event["note"].to_string()).collect()
    }

    fn report(&self) -> Report {
        let keys = self.kubernetes.state().applied.get(CONFIG_MAP).and_then(|map| map.get("binaryData")).cloned();
        let Some(keys) = keys else { return Report::default() };
        let stored = Stored::from_keys(serde_json::from_value(keys).expect("binary data"), "dkron");
        stored.decode().expect("a report")
    }

    fn heartbeat(&self) -> Heartbeat {
        let text = self.kubernetes.state().applied[LEASE]["metadata"]["annotations"][HEARTBEAT].clone();
        Heartbeat::parse(text.as_str().expect("an annotation")).expect("a heartbeat")
    }

    fn heartbeat_time(&self) -> Timestamp {
        self.heartbeat().running_at
    }
}

#[tokio::test]
async fn a_terminating_leader_audits_its_last_runs_without_waiting_for_the_next_job_list() {
    let timing = Timing { job_poll_interval: Duration::from_hours(1), ..fast_timing() };
    let jobs = parse_jobs([json!({"name": "bill", "schedule": "@daily"})]);
    let fixture = Fixture::start_with_timing(jobs, json!([]), &timing).await;
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.count == Some(1) && status.audit.is_some()).await;

    let now = Timestamp::now();
    fixture.kubernetes.update(|state| state.pods[0]["metadata"]["deletionTimestamp"] = json!(format!("{now:.0}")));
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.checked_until > now)).await;
}

#[tokio::test]
async fn the_next_leader_judges_runs_by_the_stored_lines_of_a_log_that_is_gone() {
    // A former leader has one audit interval in which to store the lines.
    let timing = Timing { audit_interval: Timing::default().audit_interval, ..fast_timing() };
    let fixture = Fixture::start_with_timing(BTreeMap::new(), json!([]), &timing).await;
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("a heartbeat", || fixture.kubernetes.state().applied.contains_key(LEASE)).await;
    let due = Timestamp::from_second(Timestamp::now().as_second() + 2).expect("a time");
    let metadata = json!({"dkron-ha.io/catch-up": "2h"});
    let job = |name| json!({"name": name, "schedule": format!("@at {due}"), "next": due, "metadata": metadata});
    fixture.dkron().api.jobs = parse_jobs([job("bill"), job("unsent")]);
    wait_until("the due time", || Timestamp::now() > due).await;

    let line = |job, kind| LogLine { at: due.as_microsecond() + 9000, kind, job: job_key(job) };
    fixture.dkron().run_log = Some(vec![line("bill", LineKind::Received), line("unsent", LineKind::NoNode)]);
    fixture.kubernetes.state().conflicting_write = Some(CONFIG_MAP);
    fixture.dkron().scheduler = Scheduler::Stopped;
    wait_until("the lines in the report", || !fixture.report().lines.is_empty()).await;
    fixture.dkron().run_log = None;
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("the catch-up of the other job", || !fixture.dkron().started.is_empty()).await;
    wait_until("the Event of the catch-up", || !fixture.notes("RunCaughtUp").is_empty()).await;
    assert_eq!(fixture.dkron().started, ["unsent"]);
    wait_until("the lines to leave the report", || fixture.report().lines.is_empty()).await;
}

#[tokio::test]
async fn a_miss_behind_an_undecided_run_is_reported_although_the_job_is_deleted() {
    let fixture = Fixture::start_with_timing(BTreeMap::new(), json!([]), &fast_timing()).await;
    fixture.hold_back_a_miss().await;
    assert!(fixture.notes("RunsMissed").is_empty());
    fixture.dkron().api.jobs.clear();
    wait_until("the Event", || !fixture.notes("RunsMissed").is_empty()).await;
    let misses = fixture.report().misses;
    assert!(misses.iter().any(|miss| *miss.outcome() == Outcome::Cancelled && miss.lost_at().is_some()), "{misses:?}");
}

#[tokio::test]
async fn a_gap_ends_when_the_scheduler_starts_and_is_reported_once() {
    let fixture = Fixture::after_an_outage().await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.status().await.scheduler, SchedulerState::Stopped);
    assert!(fixture.heartbeat_time() < hours_ago(2), "being the leader is not enough for a heartbeat");

    for _term in 0..2 {
        let started = Timestamp::now();
        fixture.dkron().scheduler = Scheduler::Started;
        wait_until("a heartbeat", || fixture.heartbeat_time() > started).await;
        fixture
            .wait_for_status(|status| status.last_gap_with_missed_runs.is_some_and(|gap| gap.missed_runs == 1))
            .await;
        wait_until("the Event", || !fixture.notes("RunsMissed").is_empty()).await;
        fixture.dkron().scheduler = Scheduler::Stopped;
        fixture.wait_for_status(|status| status.scheduler == SchedulerState::Stopped).await;
    }
    let notes = fixture.notes("RunsMissed");
    assert!(notes.len() == 1 && notes[0].contains("1 run did not start: bill;"), "{notes:?}");
    assert!(fixture.kubernetes.state().applied.contains_key(CONFIG_MAP));
}

#[tokio::test]
async fn a_refused_config_map_does_not_hold_back_the_event_or_the_heartbeat() {
    let fixture = Fixture::after_an_outage().await;
    fixture.kubernetes.state().forbidden_write = Some(CONFIG_MAP);
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("a heartbeat", || fixture.heartbeat_time() > hours_ago(1)).await;
    wait_until("the Event", || fixture.notes("RunsMissed").len() == 1).await;
    fixture.wait_for_status(|status| status.gap_error.is_some()).await;
}

#[tokio::test]
async fn starts_only_the_job_that_asks_for_catch_up_and_names_one_with_an_invalid_value() {
    let fixture = Fixture::after_an_outage().await;
    let schedule = fixture.dkron().job("bill").other_fields["schedule"].clone();
    let job = |name, window| json!({"name": name, "schedule": schedule, "metadata": {"dkron-ha.io/catch-up": window}});
    fixture.dkron().api.jobs = parse_jobs([job("bill", "2h"), job("late", "30m"), job("typo", "2 huors")]);
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("the Event of the catch-up", || !fixture.notes("RunCaughtUp").is_empty()).await;
    wait_until("the Event of the invalid value", || !fixture.notes("CatchUpInvalid").is_empty()).await;
    assert_eq!(fixture.dkron().started, ["bill"]);
    assert!(fixture.notes("RunCaughtUp")[0].contains("started bill, 360"));
    assert!(fixture.notes("RunCaughtUp")[0].contains("the scheduled run: no scheduler was running at that time"));
    assert!(fixture.notes("CatchUpInvalid")[0].contains("typo will not be caught up"));
    let audit = fixture.status().await.audit.expect("the status of the audit");
    assert_eq!((audit.lost_jobs, audit.waiting_jobs), (2, 0));
    let metrics = get(fixture.sidecar.port, "/metrics").await.body;
    assert!(metrics.contains("dkron_ha_label_catch_ups_total{outcome=\"started\"} 1\n"), "{metrics}");
}

#[tokio::test]
async fn starts_nothing_after_the_lease_has_been_restored() {
    let fixture = Fixture::after_an_outage().await;
    fixture.ask_for_catch_up();
    let restore = |lease: &mut Value| lease["metadata"]["creationTimestamp"] = json!(format!("{:.0}", hours_ago(0)));
    fixture.kubernetes.state().applied.get_mut(LEASE).map(restore);
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.unknown_jobs == 1)).await;
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn starts_nothing_that_may_have_run_on_disks_that_were_restored() {
    let fixture = Fixture::after_an_outage().await;
    fixture.ask_for_catch_up();
    let job = types::Job::from_definition(&json!(fixture.dkron().job("bill")).to_string()).expect("a job");
    let latest_result = json!({"fingerprint": job.fingerprint(), "results": 1});
    let heartbeat = json!({"runningAt": hours_ago(2), "stoppedBy": hours_ago(0), "latestResult": latest_result});
    let lease = json!({"metadata": {"annotations": {HEARTBEAT: heartbeat.to_string()}}});
    fixture.kubernetes.state().applied.insert(LEASE.into(), lease);
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.unknown_jobs == 1)).await;
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn starts_nothing_if_another_jobs_execution_shows_a_scheduler_without_heartbeats() {
    let fixture = Fixture::after_an_outage().await;
    fixture.ask_for_catch_up();
    let heartbeat = json!({"runningAt": hours_ago(3), "stoppedBy": hours_ago(3), "hasStopped": true}).to_string();
    fixture
        .kubernetes
        .state()
        .applied
        .insert(LEASE.into(), json!({"metadata": {"annotations": {HEARTBEAT: heartbeat}}}));
    // The audit comes to this job after it has judged the other.
    let schedule = fixture.dkron().job("bill").other_fields["schedule"].clone();
    fixture.dkron().api.jobs.extend(parse_jobs([json!({"name": "witness", "schedule": schedule})]));
    let at = hours_ago(1);
    fixture.dkron().executions =
        json!([{"job_name": "witness", "node_name": "dkron-0", "group": at.as_microsecond() * 1000, "started_at": at}]);
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("a verdict", || fixture.report().misses.iter().any(|miss| miss.job == "bill")).await;
    let misses = fixture.report().misses;
    assert!(misses.iter().all(|miss| miss.is_unknown() && miss.lost_at().is_some()), "{misses:?}");
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn failed_polls_are_not_recorded_as_the_stop_of_the_scheduler() {
    for is_stopped in [false, true] {
        let fixture = Fixture::start(BTreeMap::new(), json!([])).await;
        fixture.dkron().scheduler = Scheduler::Started;
        wait_until("a heartbeat", || fixture.kubernetes.state().applied.contains_key(LEASE)).await;
        fixture.dkron().are_polls_failing = !is_stopped;
        fixture.dkron().scheduler = if is_stopped { Scheduler::Stopped } else { Scheduler::Started };
        fixture.wait_for_status(|status| status.running_since.is_none()).await;
        wait_until("the last heartbeat", || !is_stopped || fixture.heartbeat().has_stopped).await;
        fixture.wait_for_several_polls().await;
        assert_eq!(fixture.heartbeat().has_stopped, is_stopped);
    }
}

#[tokio::test]
async fn starts_nothing_without_a_stored_claim() {
    let fixture = Fixture::after_an_outage().await;
    fixture.ask_for_catch_up();
    fixture.kubernetes.state().forbidden_write = Some(CONFIG_MAP);
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.waiting_jobs == 1)).await;
    fixture.wait_for_several_polls().await;
    assert!(fixture.dkron().started.is_empty());

    fixture.kubernetes.state().forbidden_write = None;
    wait_until("the catch-up", || fixture.dkron().started == ["bill"]).await;
}

#[tokio::test]
async fn waits_for_a_live_process_and_reports_the_job_if_grpc_is_out_of_reach() {
    let fixture = Fixture::with_lost_result().await;
    let process =
        |orphaned| json!([{"startedAt": hours_ago(1).as_millisecond(), "identified": true, "orphaned": orphaned}]);
    fixture.dkron().processes = Some(process(false));
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.running == ["bill"]).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.status().await.blocked, []);

    fixture.dkron().processes = Some(process(true));
    fixture.wait_until_blocked(BlockCause::Ambiguous).await;
    fixture.dkron().processes = Some(json!([]));
    fixture.wait_until_blocked(BlockCause::CloseFailed).await;
    fixture.wait_for_several_polls().await;
    assert_eq!((fixture.notes("JobBlocked").len(), fixture.notes("JobUnblocked").len()), (1, 0));
    let metrics = get(fixture.sidecar.port, "/metrics").await.body;
    assert!(metrics.contains("dkron_ha_label_jobs_blocked 1\n"), "{metrics}");
}

#[tokio::test]
async fn a_run_that_takes_too_long_is_reported_by_every_leader_until_it_ends() {
    let job = |name, limit| json!({"name": name, "schedule": "@manually", "executor": "shell", "metadata": {"dkron-ha.io/expected-duration": limit}});
    let execution = json!({"job_name": "bill", "node_name": "dkron-0", "started_at": hours_ago(1)});
    let fixture = Fixture::start(parse_jobs([job("bill", "30m"), job("typo", "soon")]), json!([execution])).await;
    let process = json!({"startedAt": hours_ago(1).as_millisecond(), "identified": true, "orphaned": false});
    fixture.dkron().processes = Some(json!([process]));
    let has_series = async |text| get(fixture.sidecar.port, "/metrics").await.body.contains(text);
    for term in 1..=2 {
        fixture.dkron().scheduler = Scheduler::Started;
        wait_until("the Event", || fixture.notes("RunTooLong").len() >= term).await;
        assert!(has_series("DKHA-623").await && has_series("success_timestamp_seconds{job_name=\"bill\"} 0").await);
        fixture.dkron().scheduler = Scheduler::Stopped;
        fixture.wait_for_status(|status| status.count.is_none()).await;
        assert!(!has_series("job_name").await, "only a leader has the series");
    }
    assert!(fixture.notes("RunTooLong")[0].contains("the run of bill on dkron-0 has not finished after 1h"));
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.long_runs.len() == 1).await;
    wait_until("the Event of the invalid value", || !fixture.notes("ExpectedDurationInvalid").is_empty()).await;
    fixture.dkron().executions[0]["finished_at"] = json!(Timestamp::now());
    fixture.wait_for_status(|status| status.count.is_some() && status.long_runs.is_empty()).await;
}

#[tokio::test]
async fn a_new_leader_finds_a_hung_run_of_a_job_whose_later_runs_have_finished() {
    let metadata = json!({"dkron-ha.io/expected-duration": "30m"});
    let last_success = Timestamp::now() + SignedDuration::from_mins(1);
    let job = json!({"name": "bill", "schedule": "@daily", "executor": "shell", "metadata": metadata, "last_success": last_success});
    let execution = json!({"job_name": "bill", "node_name": "dkron-0", "started_at": hours_ago(1)});
    let fixture = Fixture::start(parse_jobs([job]), json!([execution])).await;
    let process = json!({"startedAt": hours_ago(1).as_millisecond(), "identified": true, "orphaned": false});
    fixture.dkron().processes = Some(json!([process]));
    fixture.dkron().busy = vec![json!({"job_name": "bill", "node_name": "dkron-0", "started_at": Timestamp::now()})];
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.long_runs.len() == 1).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.status().await.long_runs.len(), 1);
}

#[tokio::test]
async fn a_job_without_proof_is_blocked_until_its_result_arrives() {
    let fixture = Fixture::with_lost_result().await;
    fixture.dkron().processes = None;
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_until_blocked(BlockCause::NodeUnreachable).await;
    fixture.dkron().executions[0]["finished_at"] = json!(Timestamp::now());
    fixture.wait_for_status(|status| status.count == Some(1) && status.blocked.is_empty()).await;
}

#[tokio::test]
async fn a_lost_result_blocks_nothing_before_dkron_4_0_9() {
    let fixture = Fixture::with_lost_result().await;
    fixture.dkron().version = "4.0.8";
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.count == Some(1)).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.status().await.blocked, []);
}
