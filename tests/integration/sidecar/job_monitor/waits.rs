//! A `forbid` job is disabled while an earlier run that dkron overlooks may be alive.

use dkron_ha::job_runs::overview::response::BlockCause;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::wait::asynchronous::wait_until;

use super::{Fixture, hours_ago};
use crate::fake_dkron::{Scheduler, parse_jobs};

const BROKEN_STREAM: &str = "grpc: Error on execution streaming, agent connection was abruptly terminated: EOF";

fn execution(started_at: Timestamp, mut fields: Value) -> Value {
    let group = started_at.as_microsecond() * 1000;
    json_patch::merge(
        &mut fields,
        &json!({"job_name": "bill", "node_name": "dkron-0", "started_at": started_at, "group": group}),
    );
    fields
}

fn process(started_at: Timestamp) -> Value {
    json!([{"startedAt": started_at.as_millisecond(), "identified": true, "orphaned": false}])
}

async fn start(executions: Value, processes: Option<Value>) -> Fixture {
    let job = json!({"name": "bill", "schedule": "@manually", "concurrency": "forbid", "executor": "shell", "last_error": hours_ago(1)});
    let fixture = Fixture::start(parse_jobs([job]), executions).await;
    fixture.dkron().processes = processes;
    fixture.dkron().scheduler = Scheduler::Started;
    fixture
}

/// Starts with a retry that began an hour ago, and whose process is alive.
async fn with_a_live_retry() -> Fixture {
    let started_at = hours_ago(1);
    let retry = execution(started_at, json!({"attempt": 2, "finished_at": hours_ago(2)}));
    let fixture = start(json!([retry]), Some(process(started_at))).await;
    fixture.wait_until_disabled(true).await;
    fixture
}

impl Fixture {
    async fn wait_until_disabled(&self, is_disabled: bool) {
        wait_until("the job's mark to change", || {
            let job = self.dkron().job("bill").clone();
            job.disabled == is_disabled && job.metadata.is_some() == is_disabled
        })
        .await;
    }

    async fn change_leader(&self) {
        self.dkron().scheduler = Scheduler::Stopped;
        self.wait_for_status(|status| status.count.is_none()).await;
        self.dkron().scheduler = Scheduler::Started;
    }
}

#[tokio::test]
async fn a_job_waits_for_its_retry_under_every_leader_and_whatever_a_client_saves() {
    let fixture = with_a_live_retry().await;
    fixture.change_leader().await;
    fixture.wait_for_status(|status| status.running == ["bill"]).await;
    assert_eq!(fixture.dkron().enabled_count, 0);

    for keeps_mark in [false, true] {
        let mut job = fixture.dkron().job("bill").clone();
        (job.disabled, job.metadata) = (false, job.metadata.filter(|_| keeps_mark));
        *fixture.dkron().job("bill") = job;
        fixture.wait_until_disabled(true).await;
    }

    fixture.dkron().executions[0]["finished_at"] = json!(Timestamp::now());
    fixture.wait_until_disabled(false).await;
    assert_eq!((fixture.notes("JobBlocked"), fixture.status().await.overlaps), (vec![], vec![]));
}

#[tokio::test]
async fn a_job_whose_run_may_be_retried_is_only_disabled_while_it_may_start_soon() {
    let fixture = with_a_live_retry().await;
    fixture.dkron().job("bill").other_fields.insert("retries".into(), json!(2));
    fixture.wait_until_disabled(false).await;
    fixture.wait_for_status(|status| status.awaited_runs.len() == 1).await;
    fixture.dkron().job("bill").other_fields.insert("schedule".into(), json!("@every 1m"));
    fixture.wait_until_disabled(true).await;
}

#[tokio::test]
async fn a_paused_job_begins_to_wait_before_it_is_resumed() {
    let fixture = with_a_live_retry().await;
    fixture.dkron().scheduler = Scheduler::Stopped;
    fixture.wait_for_status(|status| status.count.is_none()).await;
    let pause = json!({"since": hours_ago(1), "until": hours_ago(-1)}).to_string();
    fixture.dkron().job("bill").metadata =
        serde_json::from_value(json!({"dkron-ha.io/pause": pause})).expect("metadata");
    fixture.dkron().scheduler = Scheduler::Started;
    let has_mark = || json!(fixture.dkron().job("bill").metadata)["dkron-ha.io/restore"] == "awaiting-result";
    wait_until("the mark", has_mark).await;
    assert_eq!(json!(fixture.dkron().job("bill").metadata)["dkron-ha.io/pause"], pause);
}

#[tokio::test]
async fn no_mark_is_left_for_a_plain_leader() {
    let fixture = with_a_live_retry().await;
    let labels = json!({"dkron-ha.io/inject": "false"});
    fixture.kubernetes.update(|state| state.stateful_set["metadata"]["labels"] = labels);
    fixture.wait_until_disabled(false).await;
}

#[tokio::test]
async fn a_proof_ends_the_wait_even_if_the_execution_cannot_be_closed() {
    let fixture = with_a_live_retry().await;
    fixture.dkron().processes = Some(json!([]));
    fixture.wait_until_disabled(false).await;
}

#[tokio::test]
async fn erasing_the_executions_does_not_end_the_wait() {
    let fixture = with_a_live_retry().await;
    fixture.dkron().executions = json!([]);
    fixture.dkron().processes = None;
    fixture.wait_until_blocked(BlockCause::NodeUnreachable).await;
    assert!(fixture.dkron().job("bill").disabled);

    fixture.dkron().failing_paths = vec!["/v1/members"];
    fixture.change_leader().await;
    let has_restore_mark = || json!(fixture.dkron().job("bill").metadata)["dkron-ha.io/restore"] == "awaiting-run";
    wait_until("the search of all nodes", has_restore_mark).await;
    assert_eq!(fixture.dkron().enabled_count, 0);
}

#[tokio::test]
async fn the_next_leader_goes_on_waiting_for_a_run_that_dkron_has_given_up() {
    let fixture = with_a_live_retry().await;
    fixture.dkron().processes = None;
    json_patch::merge(
        &mut fixture.dkron().executions[0],
        &json!({"finished_at": Timestamp::now(), "output": BROKEN_STREAM}),
    );
    fixture.change_leader().await;
    fixture.wait_until_blocked(BlockCause::NodeUnreachable).await;
    assert_eq!(fixture.dkron().enabled_count, 0);
}

#[tokio::test]
async fn a_run_that_dkron_took_for_stale_is_waited_for_if_its_node_shows_it() {
    let started_at = hours_ago(5);
    let output = "\nExecution marked as failed: detected as stale (not active on any node)";
    let stale = execution(started_at, json!({"finished_at": Timestamp::now(), "output": output}));
    start(json!([stale]), Some(process(started_at))).await.wait_until_disabled(true).await;
}

#[tokio::test]
async fn a_run_that_has_slipped_through_is_reported() {
    let fixture = with_a_live_retry().await;
    let later = execution(Timestamp::now(), json!({}));
    fixture.dkron().busy = vec![later.clone()];
    fixture.dkron().executions.as_array_mut().expect("a list").push(later);
    wait_until("the Event", || !fixture.notes("RunsOverlapped").is_empty()).await;
    assert!(fixture.notes("RunsOverlapped")[0].contains("was still running on dkron-0"));
    assert!(fixture.dkron().job("bill").disabled);
}

#[tokio::test]
async fn a_trial_run_is_asked_for_on_an_untested_release() {
    let fixture = start(json!([]), None).await;
    fixture.dkron().version = "4.9.0";
    fixture
        .wait_for_status(|status| matches!(&status.unproven_nodes[..], [node] if node.trial.logs_received_runs))
        .await;
    fixture.dkron().version = "4.2.1";
    fixture.wait_for_status(|status| status.unproven_nodes.is_empty()).await;
}
