//! What `demo` says of the built-in manifest, and of each of the corpus.

use super::{PLAIN, story, summary};
use crate::cli::exit::Done;
use crate::cli::offline::{Played, Shared, Stage, play};
use crate::common::config::settings::Settings;
use crate::common::k8s::manifest;
use crate::injection::Engine;
use crate::webhook::admission::{ReviewError, Reviewer};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

fn played(manifest: &[u8]) -> Vec<Played> {
    let clusters = Shared::default();
    let engine = Engine::new(Settings::default(), Box::new(clusters.clone()));
    let mut ask = |review: &str| -> Result<Vec<u8>, ReviewError> { Ok(engine.review(review.as_bytes())?.body) };
    let stage = Stage { namespace: "default".into(), pods: true, clusters };
    play(&manifest::read(manifest).expect("YAML or JSON"), &stage, &mut ask).expect("answers")
}

/// Without colours.
fn told(full: bool) -> String {
    let times = [Duration::from_micros(12_345); 8];
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 12_345));
    let stage = story::Stage { address, name: "name", tls: "TLS", ready: Duration::from_millis(123), times: &times };
    let mut out = anstream::StripStream::new(Vec::new());
    let done = story::tell(&mut out, &stage, &played(PLAIN.as_bytes()), full).expect("a buffer");
    assert_eq!(done, Done::Well);
    String::from_utf8(out.into_inner()).expect("UTF-8")
}

#[test]
fn in_short_it_is_one_screen_and_in_full_every_line() {
    let short = told(false);
    let width = |line: &str| line.chars().count();
    let wide: Vec<_> = short.lines().filter(|line| width(line) > 80 && !line.contains("Warning: ")).collect();
    assert!(wide.is_empty(), "wider than a terminal: {wide:#?}");
    let rows: usize = short.lines().map(|line| width(line).div_ceil(80).max(1)).sum();
    assert!(rows <= 38, "{rows} rows:\n{short}");
    for part in [
        "as PID 1: ",
        "and 2 more like it",
        "(median 12.3",
        "dkron-ha manifests --image",
        "kubectl label namespace billing",
    ] {
        assert!(short.contains(part), "{part:?} in\n{short}");
    }
    let full = told(true);
    for line in
        ["  + podManagementPolicy: Parallel", "  -         path: /v1/leader", "  +     - /dkron-ha/bin/dkron-ha-init"]
    {
        let found = full.lines().any(|have| have.split_whitespace().eq(line.split_whitespace()));
        assert!(found, "{line:?} in\n{full}");
    }
}

#[test]
fn every_change_has_its_reason_and_every_reason_a_change() {
    let mut said = BTreeSet::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/manifests");
    let files = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension != "md")) {
        let played = played(&std::fs::read(&file).expect("a file"));
        for act in played.iter().flat_map(|played| &played.acts) {
            let read = |json: &str| serde_json::from_str(json).expect("JSON");
            let lines = summary::lines(&read(&act.before.json), &read(&act.admitted.json));
            let bare: Vec<_> =
                lines.iter().filter(|line| line.starts_with("/spec/") || line.starts_with("/meta")).collect();
            assert!(bare.is_empty(), "{}: changed without a reason: {bare:?}", file.display());
            assert_eq!(lines.is_empty(), act.admitted.operations == 0, "{}: {}", file.display(), act.title);
            said.extend(lines);
        }
    }
    let begins = summary::REASONS.iter().filter_map(|reason| reason.text.split('{').next());
    let dead: Vec<_> = begins.filter(|text| !said.iter().any(|line| line.starts_with(text))).collect();
    assert!(dead.is_empty(), "never said: {dead:?}");
}
