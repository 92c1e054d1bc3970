//! `jobs logs`.

use axum::Router;
use axum::http::{StatusCode, Uri};
use serde_json::{Value, json};
use test_support::job_api::complete_execution;

use crate::cluster::{Api, Output};

/// 2026-06-01T09:00:00Z in Unix seconds.
const START: u64 = 1_780_304_400;

fn id(second: u64) -> String {
    format!("{}000000000-a", START + second)
}

/// The job `bill` has one run each second, with these results. `None` is a run in progress.
async fn logs(results: &'static [Option<bool>], arguments: &[&str]) -> Output {
    let router = Router::new().fallback(async move |uri: Uri| {
        let mut runs = (0..).zip(results).map(|(second, result)| {
            let time = format!("2026-06-01T09:00:0{second}Z");
            let mut run = json!({"id": id(second), "job_name": "bill", "node_name": "a", "started_at": time});
            if let Some(success) = result {
                let output = format!("\u{1b}[1mrun\t{second}\r\nno newline");
                json_patch::merge(&mut run, &json!({"finished_at": time, "success": success, "output": output}));
            }
            complete_execution(&run)
        });
        let labels =
            json!({"dkron-ha.io/server-of": "c", "dkron-ha.io/leader": "true", "dkron-ha.io/injected": "true"});
        let body = match uri.path().rsplit('/').next().unwrap_or_default() {
            "version" => json!({"major": "1", "minor": "34", "gitVersion": "v1.34.0"}),
            "pods" => json!({"metadata": {}, "items": [{"metadata": {"name": "c-0", "labels": labels}}]}),
            "statefulsets" => json!({"metadata": {}, "items": []}),
            "isleader" => Value::Null,
            "executions" if uri.path().contains("/bill/") => runs.collect(),
            last => runs.find(|run| run["id"] == last.replace("%2D", "-")).ok_or(StatusCode::NOT_FOUND)?,
        };
        Ok::<_, StatusCode>(body.to_string())
    });
    Api::serve(router).await.run(&[&["logs"], arguments].concat(), "").await
}

#[tokio::test]
async fn a_pipe_gets_the_chosen_output_unchanged() {
    let first = id(0);
    for (flags, second) in [(&[][..], 2), (&["--failed"], 1), (&["--run", &first], 0)] {
        let output = logs(&[Some(false), Some(false), Some(true)], &[&["bill"], flags].concat()).await;
        assert_eq!((output.code, output.stdout), (0, format!("\u{1b}[1mrun\t{second}\r\nno newline")), "{flags:?}");
    }
}

#[tokio::test]
async fn says_why_there_is_no_output() {
    for (arguments, expected) in [
        (&["bill"][..], "pass --follow"),
        (&["bill", "--failed"], "no such run"),
        (&["other"], "no job is named"),
        (&["../busy"], "no job is named"),
    ] {
        let output = logs(&[Some(true), None], arguments).await;
        assert!(output.code == 1 && output.stdout.is_empty() && output.stderr.contains(expected), "{output:?}");
    }
}
