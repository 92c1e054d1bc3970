//! A restored `forbid` job is enabled only once no node is running it.

use serde_json::{Value, json};
use test_support::wait::asynchronous::wait_until;

use super::fixture::Fixture;
use crate::fake_dkron::{FakeDkron, parse_jobs};

/// Restores two `forbid` jobs beside an agent that has a run from before, with these processes.
async fn restore_beside_a_run(processes: Option<Value>) -> Fixture {
    restore_into(FakeDkron { processes, sockets: json!([{"createdAt": 1}]), ..FakeDkron::empty("second") }).await
}

async fn restore_into(dkron: FakeDkron) -> Fixture {
    let fixture = Fixture::start(json!({
        "metadata": {"labels": {"dkron-ha.io/injected": "true", "dkron-ha.io/server-of": "dkron"}},
        "spec": {"containers": [{"name": "dkron", "env": [{"name": "DKRON_HA_ROLE", "value": "server"}]}]},
        "status": {
            "podIP": "127.0.0.1",
            "containerStatuses": [{"name": "dkron", "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}],
        },
    }))
    .await;
    let forbid = |executor| json!({"name": executor, "executor": executor, "concurrency": "forbid"});
    fixture.dkron().api.jobs.extend(parse_jobs(["shell", "http"].map(forbid)));
    fixture.wait_for_backup(22).await;
    fixture.replace_dkron(dkron).await;
    fixture.wait_for_event("JobsRestored", "restored 22 jobs").await;
    fixture
}

fn disabled(fixture: &Fixture) -> Vec<String> {
    fixture.dkron().api.jobs.values().filter(|job| job.disabled).map(|job| job.name.clone()).collect()
}

#[tokio::test]
async fn each_job_waits_for_as_long_as_a_run_may_be_its_own() {
    let fixture = restore_beside_a_run(Some(json!([{"startedAt": 1, "identified": true, "orphaned": false}]))).await;
    fixture.wait_for_problem("DKHA-412", true).await;
    assert_eq!(disabled(&fixture), ["http", "shell"]);

    fixture.dkron().processes = Some(json!([]));
    wait_until("the shell job to be enabled", || disabled(&fixture) == ["http"]).await;

    fixture.dkron().sockets = json!([]);
    fixture.wait_for_problem("DKHA-412", false).await;
    assert!(fixture.dkron().api.jobs.values().all(|job| !job.disabled && job.metadata.is_none()));
}

#[tokio::test]
async fn a_node_that_does_not_answer_needs_a_person_unless_it_returns() {
    let fixture = restore_beside_a_run(None).await;
    fixture.wait_for_event("JobsHeld", "dkron-0 does not answer").await;
    fixture.wait_for_problem("DKHA-413", true).await;
    assert_eq!(disabled(&fixture), ["http", "shell"]);

    fixture.dkron().sockets = json!([]);
    fixture.dkron().processes = Some(json!([]));
    wait_until("the jobs to be enabled", || disabled(&fixture).is_empty()).await;
}

/// An agent in another namespace is known only as a member of Serf.
#[tokio::test]
async fn jobs_wait_while_the_members_cannot_be_listed() {
    let fixture = restore_into(FakeDkron { failing_paths: vec!["/v1/members"], ..FakeDkron::empty("second") }).await;
    fixture.wait_for_event("JobsHeld", "cannot list the nodes").await;
    assert_eq!(disabled(&fixture), ["http", "shell"]);

    fixture.dkron().failing_paths.clear();
    wait_until("the jobs to be enabled", || disabled(&fixture).is_empty()).await;
}
