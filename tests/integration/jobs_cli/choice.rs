//! Which cluster a command means if it names none.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{StatusCode, Uri};
use serde_json::{Value, json};

use crate::cluster::{Api, Cluster, file_of};

#[derive(Clone, Copy, Debug)]
struct Set {
    name: &'static str,
    is_injected: bool,
    is_running: bool,
}

impl Set {
    fn template(self) -> Value {
        let labels = if self.is_injected { json!({}) } else { json!({"dkron-ha.io/inject": "false"}) };
        let container = json!({"name": "dkron", "image": "dkron/dkron:4.2.1", "args": ["agent", "--server"]});
        json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}})
    }

    fn to_json(self) -> Value {
        let spec = json!({"replicas": u8::from(self.is_running), "selector": {}, "template": self.template()});
        json!({"metadata": {"name": self.name}, "spec": spec})
    }

    fn pod(self) -> Value {
        let mut pod = self.template();
        pod["metadata"]["name"] = json!(format!("{}-0", self.name));
        pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": self.name, "uid": "1", "controller": true}]);
        if self.is_injected {
            pod["metadata"]["labels"] = json!({"dkron-ha.io/server-of": self.name, "dkron-ha.io/leader": "true", "dkron-ha.io/injected": "true"});
        }
        pod
    }
}

/// Runs `jobs list`. Returns the pod whose jobs it has read, or else its error.
async fn choose(sets: Vec<Set>, arguments: &[&str]) -> String {
    let asked = Arc::new(Mutex::new(None));
    let shared = Arc::clone(&asked);
    let router = Router::new().fallback(async move |uri: Uri| {
        let list = |items: Vec<Value>| json!({"metadata": {}, "items": items});
        let wants_injected = !uri.query().unwrap_or_default().contains("%21");
        let running = sets.iter().filter(|set| set.is_running && set.is_injected == wants_injected);
        let body = match uri.path().rsplit('/').next().unwrap_or_default() {
            "version" => json!({"major": "1", "minor": "34", "gitVersion": "v1.34.0"}),
            "statefulsets" => list(sets.iter().map(|set| set.to_json()).collect()),
            "pods" => list(running.map(|set| set.pod()).collect()),
            "isleader" => json!("I am a leader"),
            "jobs" => {
                *shared.lock().expect("an unpoisoned lock") = uri.path().split(['/', ':']).nth(6).map(str::to_owned);
                json!([])
            }
            _ => return Err(StatusCode::NOT_FOUND),
        };
        Ok(body.to_string())
    });
    let output = Api::serve(router).await.run(&[&["list"], arguments].concat(), "").await;
    asked.lock().expect("an unpoisoned lock").take().unwrap_or(output.stderr)
}

#[tokio::test]
async fn the_choice_is_the_same_whichever_clusters_are_running() {
    let (cron, legacy) = (
        Set { name: "cron", is_injected: true, is_running: true },
        Set { name: "legacy", is_injected: false, is_running: true },
    );
    let stopped = |set| Set { is_running: false, ..set };
    let table = [
        (vec![cron, legacy], "cron-0"),
        (vec![stopped(cron), legacy], "cluster cron has no server"),
        (vec![legacy], "legacy-0"),
        (vec![cron, stopped(Set { name: "second", ..cron })], "specify one of: cron, second"),
        (vec![legacy, stopped(Set { name: "second", ..legacy })], "specify one of: legacy, second"),
        (vec![], "found no dkron cluster"),
    ];
    for (sets, expected) in table {
        let choice = choose(sets.clone(), &[]).await;
        assert!(choice.contains(expected), "{sets:?}: {choice}");
    }
    assert_eq!(choose(vec![stopped(cron), legacy], &["legacy"]).await, "legacy-0");
}

#[tokio::test]
async fn a_command_that_writes_names_its_cluster() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    let job = &file_of(&["bill"]);
    for command in ["apply -f -", "restore --missing -f -", "run bill", "dismiss --all", "resume --all", "run --missed"]
    {
        let output = cluster.run(&command.split(' ').collect::<Vec<_>>(), job).await;
        assert!(output.stderr.starts_with("Cluster: default/dkron\n"), "{command}: {output:?}");
    }
}

#[tokio::test]
async fn the_servers_are_asked_if_the_leader_label_is_missing_or_stale() {
    for labelled in [None, Some("cron-0"), Some("cron-1"), Some("cron-2")] {
        let router = Router::new().fallback(async move |uri: Uri| {
            let pod = |name| {
                let leader = (labelled == Some(name)).to_string();
                let labels =
                    json!({"dkron-ha.io/server-of": "cron", "dkron-ha.io/leader": leader, "dkron-ha.io/injected": "true"});
                json!({"metadata": {"name": name, "labels": labels}})
            };
            let asked = uri.path().split(['/', ':']).nth(6).unwrap_or_default();
            let body = match uri.path().rsplit('/').next().unwrap_or_default() {
                "version" => json!({"major": "1", "minor": "34", "gitVersion": "v1.34.0"}),
                "pods" if !uri.query().unwrap_or_default().contains("%21") => {
                    json!({"metadata": {}, "items": [pod("cron-0"), pod("cron-1"), pod("cron-2")]})
                }
                "pods" | "statefulsets" => json!({"metadata": {}, "items": []}),
                _ if asked == "cron-0" => return Err(StatusCode::SERVICE_UNAVAILABLE),
                "isleader" if asked == "cron-2" => json!("I am a leader"),
                "jobs" => json!([{"name": format!("job-of-{asked}")}]),
                _ => return Err(StatusCode::NOT_FOUND),
            };
            Ok(body.to_string())
        });
        let output = Api::serve(router).await.run(&["export"], "").await;
        assert!(output.stdout.contains("job-of-cron-2"), "{labelled:?}: {output:?}");
    }
}
