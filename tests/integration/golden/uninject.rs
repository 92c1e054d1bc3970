//! Checks that `uninject` restores every fixture object to what it was before injection.

use crate::manifest_files;
use dkron_ha::cli::offline::{OfflineCluster, SharedClusters, apply_documents};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::k8s::manifest;
use dkron_ha::common::names::annotation::{LAST_APPLIED, STATUS};
use dkron_ha::injection::Engine;
use dkron_ha::injection::uninject::{is_injected, uninject};
use dkron_ha::webhook::admission::Reviewer as _;
use serde_json::{Value, json};
use test_support::earlier_injection::injected_by_0_8_0;

/// One object before and after admission.
struct Admission {
    before: Value,
    after: Value,
}

/// Admits every fixture object, and the pods of every workload.
fn admit_all_fixtures() -> Vec<Admission> {
    let parse = |json: &str| serde_json::from_str::<Value>(json).expect("valid JSON");
    let mut admissions = Vec::new();
    for file in manifest_files() {
        let documents = manifest::read(&std::fs::read(file).expect("a readable file")).expect("valid YAML or JSON");
        let known_clusters = SharedClusters::default();
        let engine = Engine::new(Settings::default(), Box::new(known_clusters.clone()));
        let cluster =
            OfflineCluster { default_namespace: "default".into(), preview_pods: true, dkron_clusters: known_clusters };
        let mut call_webhook = |request: &str| engine.review(request.as_bytes()).map(|response| response.body);
        let applied = apply_documents(&documents, &cluster, &mut call_webhook).expect("a response to every request");
        for record in applied.iter().flat_map(|document| &document.admissions) {
            admissions.push(Admission { before: parse(&record.submitted.json), after: parse(&record.outcome.json) });
        }
    }
    // Drop the objects that were already injected before admission, because they have no original to compare with.
    admissions.retain(|Admission { before, .. }| {
        before["metadata"]["annotations"][STATUS].is_null() && (before["kind"] == "Pod" || !is_injected(before))
    });
    assert!(admissions.len() > 200, "found only {} objects", admissions.len());
    admissions
}

/// The fixtures' StatefulSets of servers that leave the defaults alone, as 0.8.0 would have stored them.
fn injected_stateful_sets() -> impl Iterator<Item = Admission> {
    let is_typical = |Admission { before, after }: &Admission| {
        let template = &before["spec"]["template"];
        before["spec"]["podManagementPolicy"].is_null()
            && after["spec"]["podManagementPolicy"] == "Parallel"
            && template["spec"]["terminationGracePeriodSeconds"].is_null()
            && !template["metadata"].to_string().contains("dkron-ha.io/")
    };
    let sets: Vec<_> = admit_all_fixtures().into_iter().filter(is_typical).collect();
    assert!(sets.len() > 40, "found only {} StatefulSets", sets.len());
    sets.into_iter().map(|Admission { before, .. }| Admission { after: injected_by_0_8_0(&before), before })
}

/// Removes the fields that injection can extend, such as `env` and `labels`, if they are null or empty. Kubernetes does
/// the same when it stores an object.
fn normalize(value: &Value) -> Value {
    const EXTENDED_FIELDS: [&str; 8] = [
        "env",
        "volumes",
        "volumeMounts",
        "initContainers",
        "labels",
        "annotations",
        "metadata",
        "terminationGracePeriodSeconds",
    ];
    let is_dropped = |name: &str, value: &Value| {
        EXTENDED_FIELDS.contains(&name) && [json!(null), json!([]), json!({})].contains(value)
    };
    match value {
        Value::Array(items) => items.iter().map(normalize).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name, normalize(value)))
            .filter(|(name, value)| !is_dropped(name, value))
            .collect(),
        other => other.clone(),
    }
}

fn describe_difference(actual: &Value, expected: &Value) -> Option<String> {
    let patch = json_patch::diff(&normalize(actual), &normalize(expected));
    (!patch.is_empty()).then(|| format!("{} {}: {patch}", expected["kind"], expected["metadata"]["name"]))
}

#[test]
#[ignore = "slow"]
fn slow_restores_every_pod_and_the_stateful_sets_of_earlier_releases() {
    let pods = admit_all_fixtures().into_iter().filter(|it| it.before["kind"] == "Pod" && is_injected(&it.after));
    let differences = pods.chain(injected_stateful_sets()).filter_map(|Admission { before, mut after }| {
        uninject(&mut after);
        describe_difference(&after, &before)
    });
    assert_eq!(differences.collect::<Vec<_>>(), [""; 0]);
}

/// The annotation `dkron-ha.io/status` records what injection changed, but the first release of dkron-ha did not write
/// it on a StatefulSet. `uninject` must then take the original values from kubectl's last applied configuration, or
/// warn if that is missing too.
#[test]
fn without_the_status_annotation_uses_the_last_applied_configuration_or_warns() {
    for Admission { mut before, mut after } in injected_stateful_sets() {
        json_patch::merge(&mut after, &json!({"metadata": {"annotations": {STATUS: null, LAST_APPLIED: null}}}));
        let warnings = uninject(&mut after.clone());
        assert!(warnings[0].contains("original values are unknown: podManagementPolicy"), "{warnings:?}");

        let last_applied = json!({"metadata": {"annotations": {LAST_APPLIED: before.to_string()}}});
        json_patch::merge(&mut before, &last_applied);
        json_patch::merge(&mut after, &last_applied);
        uninject(&mut after);
        assert_eq!(describe_difference(&after, &before), None);
    }
}

#[test]
fn keeps_values_that_the_user_changed_after_injection() {
    for Admission { after: mut set, .. } in injected_stateful_sets() {
        let user_changes = json!({"serviceAccountName": "later", "terminationGracePeriodSeconds": 7777});
        json_patch::merge(&mut set["spec"]["template"]["spec"], &user_changes);
        let expected = set["spec"]["template"]["spec"].clone();
        uninject(&mut set);
        assert_eq!(set["spec"]["template"]["spec"], expected);
    }
}

#[test]
#[ignore = "slow"]
fn slow_a_stateful_set_has_nothing_to_restore_but_its_immutable_fields_and_its_strategy() {
    for Admission { before, after } in admit_all_fixtures().into_iter().filter(|it| it.before["kind"] == "StatefulSet")
    {
        for change in &json_patch::diff(&before, &after).0 {
            let fields = ["/spec/podManagementPolicy", "/spec/serviceName", "/spec/updateStrategy"];
            assert!(fields.iter().any(|field| change.path().as_str().starts_with(field)), "{change}");
        }
    }
}
