//! Tests of the `demo` output, for the built-in example and for every manifest in `tests/fixtures/manifests`.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use super::report::{self, ConnectionStats};
use super::{EXAMPLE_MANIFEST, summary};
use crate::cli::exit::Exit;
use crate::cli::offline::{AppliedDocument, OfflineCluster, SharedClusters, apply_documents};
use crate::common::config::settings::Settings;
use crate::common::k8s::manifest;
use crate::injection::Engine;
use crate::webhook::admission::{ReviewError, Reviewer};

fn apply_manifest(manifest: &[u8]) -> Vec<AppliedDocument> {
    let clusters = SharedClusters::default();
    let engine = Engine::new(Settings::default(), Box::new(clusters.clone()));
    let mut call_webhook =
        |request: &str| -> Result<Vec<u8>, ReviewError> { Ok(engine.review(request.as_bytes())?.body) };
    let cluster = OfflineCluster { default_namespace: "default".into(), preview_pods: true, dkron_clusters: clusters };
    let documents = manifest::read(manifest).expect("valid YAML or JSON");
    apply_documents(&documents, &cluster, &mut call_webhook).expect("valid webhook responses")
}

/// Returns the output for the built-in example, without color codes.
fn example_output(full: bool) -> String {
    let stats = ConnectionStats {
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 12_345)),
        server_name: "name",
        tls_version: "TLS",
        startup_time: Duration::from_millis(123),
        latencies: &[Duration::from_micros(12_345); 8],
    };
    let applied = apply_manifest(EXAMPLE_MANIFEST.as_bytes());
    let mut out = anstream::StripStream::new(Vec::new());
    let exit = report::write(&mut out, &stats, &applied, full).expect("writing to a buffer succeeds");
    assert_eq!(exit, Exit::Success);
    String::from_utf8(out.into_inner()).expect("UTF-8")
}

#[test]
fn the_summary_fits_on_one_screen() {
    let output = example_output(false);
    let width = |line: &str| line.chars().count();
    let too_wide: Vec<_> = output.lines().filter(|line| width(line) > 80 && !line.contains("Warning: ")).collect();
    assert!(too_wide.is_empty(), "lines wider than 80 columns: {too_wide:#?}");
    let rows: usize = output.lines().map(|line| width(line).div_ceil(80).max(1)).sum();
    assert!(rows <= 38, "the output needs {rows} rows:\n{output}");
    for expected in [
        "as PID 1: ",
        "and 2 more like it",
        "(median 12.3",
        "dkron-ha manifests --image",
        "kubectl label namespace billing",
    ] {
        assert!(output.contains(expected), "{expected:?} is missing from\n{output}");
    }
}

#[test]
fn the_summary_says_what_the_sidecar_is_for_and_that_the_agents_probe_is_new() {
    let output = example_output(false);
    assert!(output.contains("sidecar: backs up the jobs, reports missed runs"), "{output}");
    assert!(output.contains("probe added: ") && !output.contains("startupProbe"), "{output}");
}

#[test]
fn the_full_output_shows_added_and_removed_lines() {
    let output = example_output(true);
    for expected in
        ["  + podManagementPolicy: Parallel", "  -         path: /v1/leader", "  +     - /dkron-ha/bin/dkron-ha-init"]
    {
        let found = output.lines().any(|line| line.split_whitespace().eq(expected.split_whitespace()));
        assert!(found, "{expected:?} is missing from\n{output}");
    }
}

#[test]
#[ignore = "slow"]
fn slow_every_change_matches_a_summary_rule_and_every_rule_is_used() {
    let mut all_lines = BTreeSet::new();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/manifests");
    let entries = std::fs::read_dir(directory).expect("the fixtures directory");
    let files = entries.map(|entry| entry.expect("a directory entry").path());
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension != "md")) {
        let applied = apply_manifest(&std::fs::read(&file).expect("a readable file"));
        for record in applied.iter().flat_map(|document| &document.admissions) {
            let parse = |json: &str| serde_json::from_str(json).expect("valid JSON");
            let lines = summary::describe_changes(&parse(&record.submitted.json), &parse(&record.outcome.json));
            let unexplained: Vec<_> =
                lines.iter().filter(|line| line.starts_with("/spec/") || line.starts_with("/meta")).collect();
            assert!(unexplained.is_empty(), "{}: no summary rule matches {unexplained:?}", file.display());
            assert_eq!(lines.is_empty(), record.outcome.operations == 0, "{}: {}", file.display(), record.title);
            all_lines.extend(lines);
        }
    }
    let prefixes = summary::SUMMARY_RULES.iter().filter_map(|rule| rule.template.split('{').next());
    let unused: Vec<_> = prefixes.filter(|prefix| !all_lines.iter().any(|line| line.starts_with(prefix))).collect();
    assert!(unused.is_empty(), "no fixture triggers these summary rules: {unused:?}");
}
