//! Checks that `dkron-ha inject` prints the same objects that the real HTTPS webhook produces.

use crate::manifest_files;
use crate::server::TestServer;
use dkron_ha::cli::offline::{AppliedDocument, OfflineCluster, SharedClusters, apply_documents};
use dkron_ha::common::k8s::manifest;
use serde_json::Value;
use std::process::Command;
use tokio::runtime::Runtime;

#[test]
#[ignore = "slow"]
fn slow_inject_prints_the_same_objects_as_the_https_webhook() {
    let runtime = Runtime::new().expect("a Tokio runtime");
    let known_clusters = SharedClusters::default();
    let server = runtime.block_on(TestServer::start(known_clusters.clone()));
    let mut client = runtime.block_on(server.connect());
    let mut compared = 0;
    for file in manifest_files() {
        let documents = manifest::read(&std::fs::read(&file).expect("a readable file")).expect("valid YAML or JSON");
        // Forget the dkron clusters that earlier fixture files defined, so that they do not affect how this file's
        // agents are injected.
        known_clusters.clear();
        let cluster = OfflineCluster {
            default_namespace: "default".into(),
            preview_pods: true,
            dkron_clusters: known_clusters.clone(),
        };
        let mut call_webhook = |request: &str| runtime.block_on(client.send_review(request));
        let applied = apply_documents(&documents, &cluster, &mut call_webhook).expect("a response to every request");
        if applied.iter().all(|document| document.admissions.is_empty()) {
            // Skip this fixture file, because it has no object that an API server would send to the webhook.
            continue;
        }
        let stored: Vec<Value> = applied.iter().flat_map(stored_objects).collect();
        let output = Command::new(env!("CARGO_BIN_EXE_dkron-ha"))
            .args(["inject", "--pods", "-f"])
            .arg(&file)
            .output()
            .expect("dkron-ha starts");
        let printed = manifest::read(&output.stdout).expect("inject prints valid YAML or JSON");
        let printed: Vec<Value> = printed.iter().map(|document| parse_json(&document.json)).collect();
        assert_eq!(printed, stored, "{}", file.display());
        compared += stored.len();
    }
    drop(client);
    runtime.block_on(server.stop());
    println!("{compared} objects are identical from the CLI and over HTTPS");
}

/// What an API server would store for one document: the document itself, then its pods, without rejected objects.
fn stored_objects(applied: &AppliedDocument) -> Vec<Value> {
    let document = applied.stored.iter().map(|document| parse_json(&document.json));
    let pods = applied.admissions.iter().filter(|record| record.is_pod_preview && record.outcome.rejection.is_none());
    document.chain(pods.map(|record| parse_json(&record.outcome.json))).collect()
}

fn parse_json(json: &str) -> Value {
    serde_json::from_str(json).expect("valid JSON")
}
