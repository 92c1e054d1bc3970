//! Compares the rejections, warnings and patch operations for each fixture manifest with its golden file.

use crate::{expects_rejection, file_stem, manifest_files};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::cli::offline::{AdmissionRecord, OfflineCluster, SharedClusters, apply_documents};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::k8s::manifest;
use dkron_ha::injection::Engine;
use dkron_ha::webhook::admission::{ReviewError, Reviewer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

#[test]
fn admission_results_match_the_golden_files() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/expected");
    let should_update = std::env::var_os("UPDATE_GOLDEN").is_some();
    let mut diffs = Vec::new();
    let mut golden_files = Vec::new();
    for file in manifest_files() {
        let golden_file = directory.join(format!("{}.txt", file_stem(&file)));
        let actual = describe_admissions(&file);
        assert_eq!(
            actual.contains("\n  rejected: "),
            expects_rejection(&file),
            "{}: a manifest must be rejected if and only if its name starts with reject-\n{actual}",
            file.display()
        );
        if should_update {
            std::fs::write(&golden_file, &actual).expect("a writable golden file");
        }
        let expected = std::fs::read_to_string(&golden_file).unwrap_or_default();
        if expected != actual {
            let diff = similar::TextDiff::from_lines(&expected, &actual).unified_diff().context_radius(1).to_string();
            diffs.push(format!("{}\n{diff}", golden_file.display()));
        }
        golden_files.push(golden_file);
    }
    let orphans: Vec<_> = std::fs::read_dir(&directory)
        .expect("the directory tests/fixtures/expected")
        .map(|entry| entry.expect("a directory entry").path())
        .filter(|path| !golden_files.contains(path))
        .collect();
    assert!(orphans.is_empty(), "these golden files have no manifest; delete them: {orphans:?}");
    assert!(
        diffs.is_empty(),
        "the output differs from these golden files; if that is intended, rerun with UPDATE_GOLDEN=1:\n{}",
        diffs.join("\n")
    );
    println!("{} manifests match their golden files", golden_files.len());
}

/// Returns the text of a golden file: the admission result for each object in `file`, and for each workload's first
/// pod.
fn describe_admissions(file: &Path) -> String {
    let documents = manifest::read(&std::fs::read(file).expect("a readable file")).expect("valid YAML or JSON");
    let known_clusters = SharedClusters::default();
    let engine = Engine::new(Settings::default(), Box::new(known_clusters.clone()));
    let cluster =
        OfflineCluster { default_namespace: "default".into(), preview_pods: true, dkron_clusters: known_clusters };
    // `apply_documents` returns neither the patch nor the audit annotations, so the webhook's raw responses are
    // collected here.
    let mut responses_by_object = BTreeMap::new();
    let mut call_webhook = |request: &str| -> Result<Vec<u8>, ReviewError> {
        let body = engine.review(request.as_bytes())?.body;
        let reply: Value = serde_json::from_slice(&body).expect("valid JSON");
        let review: Value = serde_json::from_str(request).expect("valid JSON");
        responses_by_object.insert(review["request"]["object"].to_string(), reply["response"].clone());
        Ok(body)
    };
    let applied = apply_documents(&documents, &cluster, &mut call_webhook).expect("a response to every request");
    let mut text = String::new();
    for document in &applied {
        let mut previous_pod_prefix = None;
        for record in &document.admissions {
            // Describe only the first pod of each workload. Skip the workload's other pods, which are recognised by a
            // title (the heading in the golden file) that differs from the previous pod's only in the ordinal.
            let prefix = record.title.trim_end_matches(|character: char| character.is_ascii_digit());
            if record.is_pod_preview && previous_pod_prefix.replace(prefix) == Some(prefix) {
                continue;
            }
            let submitted: Value = serde_json::from_str(&record.submitted.json).expect("valid JSON");
            let response = responses_by_object.get(&submitted.to_string()).unwrap_or(&Value::Null);
            write_admission(&mut text, record, response).expect("writing to a String cannot fail");
        }
    }
    if text.is_empty() {
        text.push_str("no admission request is sent\n");
    }
    text
}

fn write_admission(text: &mut String, record: &AdmissionRecord, response: &Value) -> std::fmt::Result {
    let origin = if record.is_pod_preview { " (created by its controller)" } else { "" };
    writeln!(text, "{}{origin}", record.title)?;
    if let Some(rejection) = &record.outcome.rejection {
        writeln!(text, "  rejected: {rejection}")?;
    }
    for warning in &record.outcome.warnings {
        writeln!(text, "  warning: {warning}")?;
    }
    // Also list the warnings that need no action from the user. The webhook reports those only in the audit annotation
    // `warnings`, where all warnings are joined with "; ".
    let parts = response["auditAnnotations"]["warnings"].as_str().unwrap_or_default().split("; DKHA-");
    let audit_warnings = parts.map(|part| format!("DKHA-{}", part.trim_start_matches("DKHA-")));
    for warning in audit_warnings.filter(|warning| warning.len() > "DKHA-".len()) {
        if !record.outcome.warnings.contains(&warning) {
            writeln!(text, "  audit: {warning}")?;
        }
    }
    match response["patch"].as_str() {
        None if record.outcome.rejection.is_none() => text.push_str("  unchanged\n"),
        None => {}
        Some(encoded) => {
            let decoded = STANDARD.decode(encoded).expect("valid base64");
            let patch: Value = serde_json::from_slice(&decoded).expect("valid JSON");
            for operation in patch.as_array().expect("a list of operations") {
                let field = |name: &str| operation[name].as_str().unwrap_or_default();
                let value = operation.get("value").map(Value::to_string).unwrap_or_default();
                writeln!(text, "  {:7} {} {value}", field("op"), field("path"))?;
            }
        }
    }
    Ok(())
}
