//! Checks that `docs/codes.md` documents every error code, and that its example manifests trigger those codes.

use crate::{links, read, root};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::diagnostics;
use dkron_ha::injection::{ClusterLookup, Engine, KnownClusters};
use dkron_ha::install::{InstallOptions, installation_objects};
use dkron_ha::webhook::admission::Reviewer;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

/// One code's section of `docs/codes.md`.
struct Section {
    heading: String,
    text: String,
}

fn sections() -> Vec<Section> {
    let text = read("docs/codes.md");
    let sections = text.split("\n## ").skip(1).map(|section| section.split_once('\n').expect("a heading and a text"));
    sections.map(|(heading, text)| Section { heading: heading.to_owned(), text: text.to_owned() }).collect()
}

#[test]
fn every_code_has_its_section_and_every_section_its_code() {
    let line = |heading: String, title: &str| format!("{heading}: {title}");
    let codes: Vec<_> =
        diagnostics::ALL.iter().map(|code| line(code.to_string(), &format!("**{}**", code.title()))).collect();
    let written = sections().into_iter();
    let written: Vec<_> =
        written.map(|Section { heading, text }| line(heading, text.trim().lines().next().unwrap_or(""))).collect();
    assert_eq!(written, codes);
}

#[test]
fn explain_prints_the_section_of_every_code_without_markdown() {
    for code in diagnostics::ALL {
        let mut explain = Command::new(env!("CARGO_BIN_EXE_dkron-ha"));
        let output = explain.args(["explain", &code.to_string()]).output().expect("runs");
        let text = String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
        let explanation = text.strip_prefix(&format!("{code}: {}", code.title()));
        assert!(explanation.is_some_and(|explanation| !explanation.is_empty()), "{code}: {text}");
        assert!(!text.contains("](") && !text.contains("**"), "{text}");
    }
}

#[test]
fn numbers_ascend_and_titles_differ() {
    assert!(diagnostics::ALL.windows(2).all(|pair| pair[0].number() < pair[1].number()));
    assert!(diagnostics::ALL.iter().all(|code| !diagnostics::RETIRED.contains(&code.number())));
    let titles: BTreeSet<_> = diagnostics::ALL.iter().map(|code| code.title()).collect();
    assert_eq!(titles.len(), diagnostics::ALL.len());
}

#[test]
fn every_rejection_and_warning_can_be_triggered() {
    let other_messages = messages_without_an_example().into_iter().collect::<String>();
    let is_admission_code =
        |heading: &str| diagnostics::ALL.iter().any(|code| code.number() < 200 && code.to_string() == heading);
    for Section { heading, text } in sections().into_iter().filter(|section| is_admission_code(&section.heading)) {
        let example = links(&text).find_map(|link| link.strip_prefix("../tests/"));
        let printed = example.map(|file| {
            let file = &format!("tests/{file}");
            let mut inject = Command::new(env!("CARGO_BIN_EXE_dkron-ha"));
            let run = inject.args(["inject", "--pods", "--explain", "-f", file]).current_dir(root()).output();
            String::from_utf8(run.expect("runs").stderr).expect("UTF-8")
        });
        let printed = printed.as_ref().unwrap_or(&other_messages);
        assert!(printed.contains(&format!("{heading}: ")), "{heading}: {printed}");
    }
}

struct OptedOut;

impl ClusterLookup for OptedOut {
    fn lookup(&self, _: &str, _: Option<&str>) -> KnownClusters {
        KnownClusters::NotWatched
    }

    fn is_running_plain(&self, _: &str, _: &str) -> bool {
        true
    }

    fn find_dependents_of_label(&self, _: &str) -> Option<BTreeSet<String>> {
        Some(["statefulset/dkron".into()].into())
    }

    fn has_opted_out(&self, _: &str) -> bool {
        true
    }
}

/// Triggers the error codes for which `docs/codes.md` has no example manifest, and returns the resulting warnings and
/// rejection messages.
fn messages_without_an_example() -> BTreeSet<String> {
    let container = |words: &[&str]| json!({"name": "dkron", "image": "dkron/dkron:4.0.9", "args": words});
    let pod_of_set = || {
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "controller": true});
        let meta = json!({"name": "dkron-0", "labels": {"dkron-ha.io/injected": "true", "dkron-ha.io/server-of": "dkron"},
            "annotations": {"dkron-ha.io/colour": "blue"}, "ownerReferences": [owner]});
        let spec = json!({"containers": [container(&["agent", "--server"])]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec})
    };
    let set = |annotation: &str, value: &str, containers: Value| {
        let template = json!({"metadata": {"annotations": {annotation: value}}, "spec": {"containers": containers}});
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "dkron"},
            "spec": {"podManagementPolicy": "OrderedReady", "serviceName": "dkron", "replicas": 3, "template": template}})
    };
    let servers = json!([container(&["agent", "--server"])]);
    let mut sized = servers.clone();
    sized[0]["env"] = json!([{"name": "INITIAL_CLUSTER_SIZE", "value": "5"}]);
    let mut oversized = servers.clone();
    oversized[0]["env"] = json!([{"name": "LONG", "value": "x".repeat(1000)}]);
    oversized[0]["args"] = json!(["agent", "--server", format!("--node-name={}", "$(LONG)".repeat(200))]);
    let mut injected = set("image", "", servers.clone());
    injected["spec"]["template"]["metadata"]["labels"] = json!({"dkron-ha.io/injected": "true"});
    let single = |image| {
        let mut set = set("image", image, servers.clone());
        set["spec"]["replicas"] = json!(1);
        set
    };
    let mut own_build = pod_of_set();
    own_build["spec"]["containers"][0]["image"] = json!("registry.example/dkron:1");
    let namespace = |label| json!({"kind": "Namespace", "metadata": {"labels": {"dkron-ha.io/injection": label}}});
    let objects = [
        (namespace("disabled"), namespace("enabled")),
        (single("new"), single("old")),
        (set("image", "", servers), injected),
        (set("image", "long", oversized), Value::Null),
        (pod_of_set(), Value::Null),
        (own_build, Value::Null),
        (set("image", "", container(&["agent", "--server"])), Value::Null),
        (set("dkron-ha.io/initial-cluster-size", "3", sized), Value::Null),
    ];
    let engine = Engine::new(Settings::default(), Box::new(OptedOut));
    let responses = objects.into_iter().map(|(object, old)| {
        let (group, kind) = (if object["kind"] == "StatefulSet" { "apps" } else { "" }, &object["kind"]);
        let request = json!({"uid": "u", "namespace": "billing", "operation": if old.is_null() { "CREATE" } else { "UPDATE" },
            "kind": {"group": group, "version": "v1", "kind": kind}, "object": object, "oldObject": old});
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request});
        let answer = engine.review(review.to_string().as_bytes()).expect("an answer");
        serde_json::from_slice::<Value>(&answer.body).expect("JSON")["response"].take()
    });
    let lines = |response: Value| {
        let warnings = response["warnings"].as_array().cloned().unwrap_or_default();
        warnings.into_iter().chain([response["status"]["message"].clone()])
    };
    let responses = responses.flat_map(lines).filter_map(|line| line.as_str().map(str::to_owned));
    // Add the rejection message of the guard, the admission policy that rejects uninjected dkron servers. That message
    // comes from the API server, so it is in none of the webhook's responses.
    responses.chain([guard_message()]).collect()
}

fn guard_message() -> String {
    let objects = installation_objects(&InstallOptions::default());
    let (_, guard) = objects.iter().find(|(stem, _)| *stem == "guard").expect("a guard");
    guard["spec"]["validations"][0]["message"].as_str().expect("a message").to_owned()
}
