//! Checks that the production guide and `deploy/example/production` agree with each other and with the program.

use std::process::Command;

use dkron_ha::common::k8s::manifest;
use serde_json::{Value, json};

use crate::{files, read};

const EXAMPLE_DIR: &str = "deploy/example/production";

fn without_indentation(text: &str) -> String {
    text.lines().map(str::trim_start).collect::<Vec<_>>().join("\n")
}

#[test]
fn the_guide_quotes_the_example() {
    let example = without_indentation(&files(EXAMPLE_DIR, ".yaml").into_iter().map(read).collect::<String>());
    let guide = read("docs/production.md");
    let blocks: Vec<_> = guide.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(blocks.len() > 5, "only {blocks:?}");
    for block in blocks {
        assert!(example.contains(&without_indentation(block)), "not in {EXAMPLE_DIR}:\n{block}");
    }
}

fn specs(yaml: &[u8]) -> Vec<Value> {
    let documents = manifest::read(yaml).expect("YAML");
    documents
        .iter()
        .map(|document| serde_json::from_str::<Value>(&document.json).expect("JSON")["spec"].take())
        .collect()
}

#[test]
fn the_policies_allow_what_the_generated_ones_do_with_the_examples_own_labels() {
    let file = read(format!("{EXAMPLE_DIR}/network-policies.yaml"));
    assert!(!file.contains("dkron-ha.io/"), "a policy depends on injection");
    let arguments = ["manifests", "--for-namespace=billing", "--network-policies=ingress"];
    let output = Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(arguments).output().expect("runs");
    let generated = specs(&output.stdout);
    assert_eq!(generated.len(), 2);

    let injected = json!({"matchLabels": {"dkron-ha.io/injected": "true"}});
    let members = json!({"matchExpressions": [{"key": "app", "operator": "In", "values": ["dkron", "dkron-agent"]}]});
    let injected_servers = json!({"matchExpressions": [{"key": "dkron-ha.io/server-of", "operator": "Exists"}]});
    let servers = json!({"matchLabels": {"app": "dkron"}});
    for spec in generated {
        let text = spec.to_string().replace(&injected.to_string(), &members.to_string());
        let text = text.replace(&injected_servers.to_string(), &servers.to_string());
        assert!(specs(file.as_bytes()).contains(&serde_json::from_str(&text).expect("JSON")), "no policy has {text}");
    }
}
