//! `jobs validate`, and the warnings that `apply` shares with it.

use axum::Router;
use serde_json::{Value, json};

use crate::cluster::{APPLY, Api, Cluster, Output, job};

/// The API server answers every request with 404.
async fn validate(flags: &[&str], input: impl AsRef<[u8]>) -> Output {
    Api::serve(Router::new()).await.run(&[&["validate", "-f", "-"], flags].concat(), input).await
}

fn on_one_node(fields: &Value) -> Value {
    let mut job = job("bill", &json!({"tags": {"pool": "web:1"}}));
    json_patch::merge(&mut job, fields);
    job
}

#[tokio::test]
async fn prints_the_next_runs_in_the_jobs_zone() {
    let fields = json!({"schedule": "0 0 9 * * *", "timezone": "Europe/Berlin", "starts_at": "2099-03-28T00:00:00Z"});
    let output = validate(&["--strict"], on_one_node(&fields).to_string()).await;
    let expected = "bill: Sat 2099-03-28 09:00:00 CET, Sun 2099-03-29 09:00:00 CEST, Mon 2099-03-30 09:00:00 CEST\n";
    assert_eq!((output.code, &*output.stdout, &*output.stderr), (0, expected, ""));
}

#[tokio::test]
async fn a_mistake_has_its_line_and_the_words_of_apply() {
    let jobs = [job("good", &json!({})), job("bad", &json!({"schedule": "0 9 * * *"}))];
    let json = format!("[\n{},\n\n  {}]", jobs[0], jobs[1]);
    let yaml = format!("# Billing\n- {}\n---\n{}\n", jobs[0], jobs[1]);
    let cluster = Cluster::with_jobs(&json!([])).await;
    for file in [json, yaml] {
        let output = validate(&[], &file).await;
        assert!(output.code == 1 && output.stderr.contains("input:4: job bad: its schedule has five"), "{output:?}");
        assert!(cluster.fails(&APPLY, &file).await.ends_with(&output.stderr));
    }
}

#[tokio::test]
async fn a_likely_mistake_only_fails_with_strict() {
    for (fields, expected) in [
        (json!({"tags": null}), "it has no tags"),
        (json!({"tags": {"pool": "web"}}), "no tag has a count"),
        (json!({"tags": {"pool": "web:one"}}), "runs on no node"),
        (json!({"schedule": "* 0 9 * * *"}), "60 times a minute"),
        (json!({"schedule": "0 0 9 30 2 *"}), "no time in the future"),
        (json!({"expires_at": "2020-01-01T00:00:00Z"}), "no time in the future"),
        (json!({"parent_job": "export"}), "its parent export is in none"),
    ] {
        let file = on_one_node(&fields).to_string();
        let (lenient, strict) = (validate(&[], &file).await, validate(&["--strict"], &file).await);
        assert_eq!([lenient.code, strict.code], [0, 1], "{lenient:?}");
        assert!(lenient.stderr.contains(expected) && lenient.stderr.lines().count() == 1, "{lenient:?}");
    }
}

#[tokio::test]
async fn a_strict_apply_changes_nothing_if_no_node_has_the_tags() {
    let (cluster, file) = (Cluster::with_jobs(&json!([])).await, on_one_node(&json!({})).to_string());
    assert!(cluster.fails(&[&APPLY[..], &["--strict"]].concat(), &file).await.contains("no live node has its tags"));
    assert_eq!(cluster.summary(), "");
    cluster.ok(&APPLY, &file).await;
    assert_eq!(cluster.summary(), "bill");
}

#[tokio::test]
async fn an_input_over_the_limit_is_refused() {
    let output = validate(&[], vec![b'['; (48 << 20) + 1]).await;
    assert!(output.code == 1 && output.stderr.contains("over the limit of 48 MiB"), "{output:?}");
}

#[tokio::test]
async fn the_schema_has_every_key_of_a_job_that_dkron_lists() {
    let output = Api::serve(Router::new()).await.run(&["validate", "--schema"], "").await;
    let schema: Value = serde_json::from_str(&output.stdout).expect("JSON");
    let listed = test_support::job_api::complete_job(&job("bill", &json!({})));
    for key in listed.as_object().expect("a job").keys() {
        assert!(schema["definitions"]["job"]["properties"].get(key).is_some(), "{key}");
    }
}
