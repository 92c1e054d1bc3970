//! `dkron-ha jobs run`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::{StatusCode, Uri};
use dkron_ha::common::names::path::JOBS_STATUS;
use serde_json::{Value, json};

use crate::cluster::{Api, Cluster, Output};

#[derive(Clone, Copy)]
struct Case {
    version: &'static str,
    has_later_run: bool,
    has_sidecar: bool,
    flags: &'static [&'static str],
}

/// A case in which nothing speaks against a start.
const ALLOWED: Case = Case { version: "4.0.8", has_later_run: true, has_sidecar: true, flags: &[] };

/// The `forbid` job `bill` has a run without a result, which no server is waiting for. A change of leader leaves that.
fn answer(path: &str, Case { version, has_later_run, has_sidecar, .. }: Case) -> Option<Value> {
    let run = |group: i64, finished_at: &str| {
        let started_at = format!("2026-06-01T09:00:0{group}Z");
        json!({"job_name": "bill", "node_name": "a", "group": group, "attempt": 1, "success": false,
               "started_at": started_at, "finished_at": finished_at})
    };
    let runs = [run(1, "0001-01-01T00:00:00Z"), run(2, "2026-06-01T09:00:03Z")];
    let labels =
        json!({"dkron-ha.io/server-of": "dkron", "dkron-ha.io/leader": "true", "dkron-ha.io/injected": "true"});
    Some(match path.rsplit('/').next()? {
        _ if has_sidecar && path.ends_with(JOBS_STATUS) => json!({}),
        "version" => json!({"major": "1", "minor": "34", "gitVersion": "v1.34.0"}),
        "pods" => json!({"metadata": {}, "items": [{"metadata": {"name": "dkron-0", "labels": labels}}]}),
        "statefulsets" => json!({"metadata": {}, "items": []}),
        "bill" => json!({
            "name": "bill", "schedule": "@daily", "timezone": "", "concurrency": "forbid", "executor": "shell", "retries": 0,
            "disabled": false, "ephemeral": false, "parent_job": "", "dependent_jobs": null, "tags": null, "metadata": null,
            "status": "", "success_count": 0, "error_count": 0, "last_success": null, "last_error": null,
            "expires_at": null, "next": null,
        }),
        "executions" => json!(runs[..=usize::from(has_later_run)]),
        "vars" => json!({"scheduler_started": 1}),
        "isleader" => Value::Null,
        "busy" => json!([]),
        "v1" => json!({"tags": {"version": version}}),
        _ => return None,
    })
}

/// Returns what the command has printed, and whether it has asked dkron to start the job.
async fn run_job(case: Case) -> (Output, bool) {
    let was_started = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&was_started);
    let router = Router::new().fallback(async move |uri: Uri| {
        seen.fetch_or(uri.path().ends_with("/run"), Ordering::Relaxed);
        answer(uri.path(), case).map(|body| body.to_string()).ok_or(StatusCode::NOT_FOUND)
    });
    let output = Api::serve(router).await.run(&[&["run", "bill"], case.flags].concat(), "").await;
    (output, was_started.load(Ordering::Relaxed))
}

#[tokio::test]
async fn refuses_a_forbid_job_whose_latest_run_has_no_result_with_any_dkron() {
    for version in ["4.0.8", "4.1.2"] {
        let (output, was_started) = run_job(Case { version, has_later_run: false, ..ALLOWED }).await;
        assert!(!was_started && output.stderr.contains("DKHA-603"), "{version}: {output:?}");
    }
}

#[tokio::test]
async fn an_earlier_lost_result_only_counts_if_it_blocks_dkron_too() {
    for (version, is_allowed) in [("4.0.8", true), ("4.1.2", false)] {
        let (output, was_started) = run_job(Case { version, ..ALLOWED }).await;
        assert_eq!(was_started, is_allowed, "{version}: {output:?}");
    }
}

#[tokio::test]
async fn refuses_a_forbid_job_without_the_sidecars_answer_unless_forced() {
    let (output, was_started) = run_job(Case { has_sidecar: false, ..ALLOWED }).await;
    assert!(!was_started && output.stderr.contains("--force"), "{output:?}");
    let forced = Case { has_sidecar: false, flags: &["--force"], ..ALLOWED };
    assert!(run_job(forced).await.1);
    assert!(!run_job(Case { has_later_run: false, ..forced }).await.1, "dkron's own records still count");
}

#[tokio::test]
async fn waits_for_the_last_attempt_and_exits_with_its_result() {
    for (results, code) in [(&[true][..], 0), (&[false, true], 0), (&[false, false], 1)] {
        let cluster = Cluster::with_jobs(&json!([{"name": "bill", "retries": 1}])).await;
        cluster.state().attempts = results.to_vec();
        let output = cluster.run(&["run", "bill", "--wait"], "").await;
        let expected = ["output 1\n", "output 1\noutput 2\n"][results.len() - 1];
        assert_eq!((output.code, &*output.stdout), (code, expected), "{output:?}");
    }
}

#[tokio::test]
async fn the_argument_of_missed_names_the_cluster_if_there_is_one_of_that_name_and_otherwise_a_job() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    for (arguments, expected) in
        [(&["dkron"][..], json!(null)), (&["bill"], json!(["bill"])), (&["dkron", "--set", "dkron"], json!(["dkron"]))]
    {
        let output = cluster.run(&[&["run", "--missed"], arguments].concat(), "").await;
        assert_eq!(cluster.state().request["jobs"], expected, "{output:?}");
        assert_eq!(output.stderr.contains("no miss is recorded"), !expected.is_null(), "{output:?}");
    }
}

#[tokio::test]
async fn missed_starts_nothing_for_a_name_of_both_the_cluster_and_a_job() {
    let cluster = Cluster::with_jobs(&json!([{"name": "dkron"}])).await;
    let output = cluster.run(&["run", "--missed", "dkron"], "").await;
    assert!(output.code == 1 && output.stderr.contains("`--missed --set dkron`"), "{output:?}");
    assert_eq!(cluster.state().request, Value::Null);
}

#[tokio::test]
async fn a_request_looks_for_the_leader_again_if_the_one_that_it_was_given_fails() {
    for (unavailable_replies, code) in [(1, 0), (2, 1)] {
        let cluster = Cluster::with_jobs(&json!([])).await;
        cluster.state().unavailable_replies = unavailable_replies;
        let output = cluster.run(&["run", "--missed"], "").await;
        assert_eq!((output.code, cluster.state().unavailable_replies), (code, 0), "{output:?}");
    }
}
