//! Property tests of the injection engine, on generated objects. Every patch must give the same result with two
//! independent JSON Patch implementations, change only the allowed paths, and leave nothing to patch if the patched
//! object is submitted again.
//!
//! For a million objects, run `DKRON_HA_CASES=1000 cargo test --release --test properties`.
//! The tests print how often each outcome occurred.

mod generate;
mod mutate;
mod preserved;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::config::settings::Settings;
use dkron_ha::injection::{Engine, NoClusters};
use dkron_ha::webhook::admission::{AdmissionResult, ReviewError, Reviewer};
use generate::{Generator, Workload};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;
use test_support::cases;

fn engine() -> Engine {
    Engine::new(Settings::default(), Box::new(NoClusters))
}

fn build_request(workload: &Workload, object: &Value) -> String {
    json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "generated", "operation": "CREATE", "namespace": "billing",
            "kind": {"group": workload.group(), "version": "v1", "kind": workload.kind()},
            "object": object
        }
    })
    .to_string()
}

/// The number of objects that each test generates.
fn object_count() -> u64 {
    cases::count(1_000)
}

struct Admission {
    outcome: AdmissionResult,
    /// The `response` field of the returned `AdmissionReview`.
    response: Value,
    /// The decoded JSON Patch, or an empty list if the response has none.
    patch: Value,
}

/// Sends `object` to the engine, and checks the response's UID and the length of its warnings.
fn admit(engine: &Engine, workload: &Workload, object: &Value) -> Admission {
    let reviewed = engine.review(build_request(workload, object).as_bytes()).expect("a response");
    let body_json: Value = serde_json::from_slice(&reviewed.body).expect("valid JSON");
    let response = &body_json["response"];
    assert_eq!(response["uid"], "generated");
    let patch = match response["patch"].as_str() {
        Some(encoded) => serde_json::from_slice(&STANDARD.decode(encoded).expect("valid base64")).expect("a patch"),
        None => json!([]),
    };
    for warning in response["warnings"].as_array().into_iter().flatten() {
        let length = warning.as_str().expect("a string").chars().count();
        assert!(length <= 120, "a warning has {length} characters, but the limit is 120: {warning}");
    }
    Admission { outcome: reviewed.labels.outcome, response: response.clone(), patch }
}

/// Returns `object` with `patch` applied by the json-patch crate.
fn apply_with_json_patch_crate(object: &Value, patch: &Value) -> Value {
    let patch: json_patch::Patch = serde_json::from_value(patch.clone()).expect("a valid JSON Patch");
    let mut object = object.clone();
    json_patch::patch(&mut object, &patch).expect("the patch applies");
    object
}

/// Whether injection may write to this JSON Pointer path of a Pod or a StatefulSet.
#[allow(clippy::match_same_arms, reason = "one arm per kind of path is easier to review")]
fn is_allowed_path(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments.as_slice() {
        ["metadata"] => true,
        ["metadata", "labels" | "annotations"] => true,
        ["metadata", "annotations", "cluster-autoscaler.kubernetes.io~1safe-to-evict-local-volumes"] => true,
        ["metadata", "annotations", "consul.hashicorp.com~1auto-join-port"] => true,
        ["metadata", "annotations", "stamp.dkron-ha.io~1defaults" | "stamp.dkron-ha.io~1own-rights"] => true,
        ["metadata", "labels" | "annotations", key] => key.starts_with("dkron-ha.io~1"),
        ["spec", "containers" | "initContainers", _, rest @ ..] => match rest {
            [] => true,
            ["command" | "env" | "volumeMounts"] => true,
            ["env" | "volumeMounts", _] => true,
            ["lifecycle", "preStop", "exec"] => true,
            ["startupProbe" | "readinessProbe"] => true,
            [probe, "httpGet" | "tcpSocket"] => probe.ends_with("Probe"),
            _ => false,
        },
        ["spec", "initContainers" | "volumes"] | ["spec", "volumes", _] => true,
        ["spec", field] => [
            "terminationGracePeriodSeconds",
            "hostname",
            "subdomain",
            "topologySpreadConstraints",
            "podManagementPolicy",
            "serviceName",
            "updateStrategy",
        ]
        .contains(field),
        _ => false,
    }
}

#[test]
fn patches_apply_are_idempotent_and_change_only_allowed_paths() {
    let count = object_count();
    let engine = engine();
    let mut outcomes = BTreeMap::<String, u64>::new();
    let mut accepted = 0u64;
    let started = Instant::now();
    for seed in 0..count {
        let workload = Generator::new(seed).workload();
        let Admission { outcome, response, patch } = admit(&engine, &workload, &workload.object);
        let name = match response["status"]["message"].as_str() {
            Some(message) => format!("{outcome:?} {}", message.split(':').next().unwrap_or_default()),
            None => format!("{outcome:?}"),
        };
        *outcomes.entry(format!("{} {name}", workload.kind())).or_default() += 1;
        // The pods of a StatefulSet are injected even if the StatefulSet itself needs no change.
        accepted += u64::from(
            outcome == AdmissionResult::Patched
                || (outcome == AdmissionResult::Unchanged && workload.kind() == "StatefulSet"),
        );
        if outcome != AdmissionResult::Patched {
            let is_exemption = patch.as_array().expect("a list").len() == 1 && patch.to_string().contains("skipped");
            assert!(patch == json!([]) || is_exemption, "seed {seed}: {patch}");
            continue;
        }
        for operation in patch.as_array().expect("a list") {
            let path = operation["path"].as_str().expect("a path");
            assert!(is_allowed_path(path), "seed {seed}: the path is not allowed: {operation}");
        }
        let after = apply_with_json_patch_crate(&workload.object, &patch);
        preserved::assert_unrelated_fields_preserved(&workload.object, &after, seed);

        let second = admit(&engine, &workload, &after);
        assert_eq!(second.outcome, AdmissionResult::Unchanged, "seed {seed}: injection is not idempotent");
        assert_eq!(second.patch, json!([]), "seed {seed}: injection is not idempotent");

        assert_reinvocation_converges(&engine, &workload, after, seed);
    }
    let per_mille = accepted * 1000 / count;
    let seconds = started.elapsed().as_secs_f64();
    println!("{count} objects in {seconds:.1} s, {}.{} % accepted", per_mille / 10, per_mille % 10);
    for (name, occurrences) in &outcomes {
        println!("{occurrences:>9}  {name}");
    }
    assert!(accepted * 100 >= count * 60, "only {accepted} of {count} objects were accepted");
}

/// The API server calls the webhook again if another webhook changes an injected object. That call must not reject the
/// object, redo the injection or undo the other webhook's changes, and a further call must find nothing to patch.
fn assert_reinvocation_converges(engine: &Engine, workload: &Workload, injected: Value, seed: u64) {
    let mutated = Generator::new(!seed).simulate_other_webhook(injected);
    let reinvoked = admit(engine, workload, &mutated);
    assert_ne!(reinvoked.outcome, AdmissionResult::Rejected, "seed {seed}: rejected after another webhook's changes");
    for operation in reinvoked.patch.as_array().expect("a list") {
        let path = operation["path"].as_str().expect("a path");
        let injects_again = path.contains("Probe") || path.ends_with("/command") || path.contains("labels");
        assert!(!injects_again, "seed {seed}: injected again after another webhook's changes: {operation}");
    }
    let repaired = apply_with_json_patch_crate(&mutated, &reinvoked.patch);
    assert_eq!(admit(engine, workload, &repaired).patch, json!([]), "seed {seed}: reinvocation does not converge");
}

#[test]
fn corrupted_bodies_never_cause_an_internal_error() {
    let engine = engine();
    let count = object_count();
    let mut outcomes = BTreeMap::<&str, u64>::new();
    for seed in 0..count {
        let mut generator = Generator::new(seed);
        let workload = generator.workload();
        let body = generator.corrupt(build_request(&workload, &workload.object).into_bytes());
        let outcome = match engine.review(&body) {
            Ok(reviewed) => {
                serde_json::from_slice::<Value>(&reviewed.body).expect("the response is valid JSON");
                "answered"
            }
            Err(ReviewError::Malformed(_)) => "malformed",
            Err(ReviewError::Internal(error)) => panic!("seed {seed}: {error}"),
        };
        *outcomes.entry(outcome).or_default() += 1;
    }
    println!("{count} corrupted bodies: {outcomes:?}");
}
