//! `uninject(inject(x))` is `x`.

use crate::manifests;
use dkron_ha::cli::offline::{Shared, Stage, play};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::k8s::manifest;
use dkron_ha::common::names::annotation::{LAST_APPLIED, STATUS};
use dkron_ha::injection::Engine;
use dkron_ha::injection::uninject::{is_injected, uninject};
use dkron_ha::webhook::admission::Reviewer as _;
use serde_json::{Value, json};

/// Every object of the corpus that gets a record, and every such pod that follows from one: before, and after.
fn injected() -> Vec<[Value; 2]> {
    let mut all = Vec::new();
    for file in manifests() {
        let documents = manifest::read(&std::fs::read(file).expect("reads")).expect("YAML or JSON");
        let clusters = Shared::default();
        let engine = Engine::new(Settings::default(), Box::new(clusters.clone()));
        let stage = Stage { namespace: "default".into(), pods: true, clusters };
        let played = play(&documents, &stage, &mut |review| engine.review(review.as_bytes()).map(|answer| answer.body));
        let acts = played.expect("answers").into_iter().flat_map(|played| played.acts);
        all.extend(acts.map(|act| {
            [act.before.json, act.admitted.json].map(|json| serde_json::from_str::<Value>(&json).expect("JSON"))
        }));
    }
    // What came injected has no former self here.
    all.retain(|[before, _]| {
        before["metadata"]["annotations"][STATUS].is_null() && (before["kind"] == "Pod" || !is_injected(before))
    });
    assert!(all.len() > 200, "only {}", all.len());
    all
}

/// As Kubernetes stores it: lists and maps that are null or empty are absent.
fn stored(value: &Value) -> Value {
    const ADDED_TO: [&str; 7] =
        ["env", "volumes", "volumeMounts", "initContainers", "labels", "annotations", "metadata"];
    let is_void =
        |name: &str, value: &Value| ADDED_TO.contains(&name) && [json!(null), json!([]), json!({})].contains(value);
    match value {
        Value::Array(items) => items.iter().map(stored).collect(),
        Value::Object(all) => all
            .iter()
            .map(|(name, value)| (name, stored(value)))
            .filter(|(name, value)| !is_void(name, value))
            .collect(),
        other => other.clone(),
    }
}

fn difference(found: &Value, expected: &Value) -> Option<String> {
    let patch = json_patch::diff(&stored(found), &stored(expected));
    (!patch.is_empty()).then(|| format!("{} {}: {patch}", expected["kind"], expected["metadata"]["name"]))
}

#[test]
fn every_object_comes_back() {
    let undone = injected().into_iter().filter_map(|[before, mut after]| {
        uninject(&mut after);
        difference(&after, &before)
    });
    assert_eq!(undone.collect::<Vec<_>>(), [""; 0]);
}

fn sets() -> impl Iterator<Item = [Value; 2]> {
    injected().into_iter().filter(|[_, after]| after["kind"] == "StatefulSet" && is_injected(after))
}

#[test]
fn a_set_without_a_record_comes_back_by_the_note_of_kubectl_or_says_what_is_not_known() {
    for [mut before, mut after] in sets() {
        json_patch::merge(&mut after, &json!({"metadata": {"annotations": {STATUS: null, LAST_APPLIED: null}}}));
        let told = uninject(&mut after.clone());
        assert!(told[0].contains("not known, and left as they are: podManagementPolicy"), "{told:?}");
        let note = json!({"metadata": {"annotations": {LAST_APPLIED: before.to_string()}}});
        json_patch::merge(&mut before, &note);
        json_patch::merge(&mut after, &note);
        uninject(&mut after);
        assert_eq!(difference(&after, &before), None);
    }
}

#[test]
fn what_a_person_has_chosen_since_stays() {
    for [_, mut set] in sets() {
        let chosen = json!({"serviceAccountName": "later", "terminationGracePeriodSeconds": 7777});
        json_patch::merge(&mut set["spec"]["template"]["spec"], &chosen);
        let expected = set["spec"]["template"]["spec"].clone();
        uninject(&mut set);
        assert_eq!(set["spec"]["template"]["spec"], expected);
    }
}
