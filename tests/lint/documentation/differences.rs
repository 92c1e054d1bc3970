//! Derives every difference between a plain pod and its injected form, and compares them with the manual's table.

use std::collections::{BTreeMap, BTreeSet};

use dkron_ha::cli::offline::{OfflineCluster, SharedClusters, apply_documents};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::k8s::manifest;
use dkron_ha::injection::Engine;
use dkron_ha::webhook::admission::Reviewer as _;
use serde_json::Value;
use test_support::markdown;

use crate::{files, read};

const MANIFEST: &str = "tests/fixtures/manifests/server-every-field.yaml";

/// The lists whose items are compared by name.
const NAMED_LISTS: [&str; 5] = ["containers", "initContainers", "env", "volumes", "volumeMounts"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    /// As in `spec.containers[dkron].command`.
    path: String,
    /// Whether the plain pod has a value there, which injection changes or removes.
    is_users: bool,
}

fn members(path: &str, value: &Value) -> Option<BTreeMap<String, Value>> {
    let is_named = NAMED_LISTS.iter().any(|list| path.ends_with(list));
    let is_map = path.ends_with("labels") || path.ends_with("annotations");
    let child = |name: &str| if is_named || is_map { format!("{path}[{name}]") } else { format!("{path}.{name}") };
    match value {
        Value::Null if is_named || is_map => Some(BTreeMap::new()),
        Value::Array(items) if is_named => {
            Some(items.iter().map(|item| (child(item["name"].as_str().expect("a name")), item.clone())).collect())
        }
        Value::Object(fields) => Some(fields.iter().map(|(name, value)| (child(name), value.clone())).collect()),
        _ => None,
    }
}

fn compare(path: &str, plain: &Value, injected: &Value, found: &mut BTreeSet<Difference>) {
    if let (Some(plain), Some(injected)) = (members(path, plain), members(path, injected)) {
        for path in plain.keys().chain(injected.keys()) {
            let [plain, injected] = [&plain, &injected].map(|side| side.get(path).unwrap_or(&Value::Null));
            compare(path, plain, injected, found);
        }
    } else if plain != injected {
        found.insert(Difference { path: path.trim_start_matches('.').to_owned(), is_users: !plain.is_null() });
    }
}

fn differences_of_all_pods() -> BTreeSet<Difference> {
    let documents = manifest::read(read(MANIFEST).as_bytes()).expect("valid YAML");
    let clusters = SharedClusters::default();
    let engine = Engine::new(Settings::default(), Box::new(clusters.clone()));
    let cluster = OfflineCluster { default_namespace: "billing".into(), preview_pods: true, dkron_clusters: clusters };
    let mut call_webhook = |request: &str| engine.review(request.as_bytes()).map(|response| response.body);
    let applied = apply_documents(&documents, &cluster, &mut call_webhook).expect("a response to every request");
    let mut found = BTreeSet::new();
    for record in applied.iter().flat_map(|document| &document.admissions) {
        assert_eq!(record.outcome.rejection, None);
        let [plain, injected] =
            [&record.submitted.json, &record.outcome.json].map(|it| it.parse::<Value>().expect("JSON"));
        if plain["kind"] == "Pod" {
            compare("", &plain, &injected, &mut found);
        } else {
            assert_eq!(injected["metadata"], plain["metadata"], "{}", record.title);
            assert_eq!(injected["spec"]["template"], plain["spec"]["template"], "{}", record.title);
        }
    }
    found
}

/// The texts between backticks.
fn code_spans(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// A field covers everything below it, and `*` stands for the rest of a name.
fn covers(field: &str, path: &str) -> bool {
    let field = field.strip_suffix("*]").unwrap_or(field);
    ["metadata.", "spec.", "spec.containers[dkron]."].iter().any(|parent| path.starts_with(&format!("{parent}{field}")))
}

#[test]
fn every_difference_of_an_injected_pod_is_a_row_that_names_its_test() {
    let rows = markdown::table(&read("docs/guarantees.md"), "differences").expect("the table");
    let tests: String = files("tests", ".rs").iter().map(read).collect();
    let mut unused: BTreeSet<_> = rows.iter().flat_map(|row| code_spans(&row[0])).collect();
    for Difference { path, is_users } in differences_of_all_pods() {
        let mut fields = rows.iter().flat_map(|row| code_spans(&row[0]).map(move |field| (row, field)));
        let (row, field) = fields.find(|(_, field)| covers(field, &path)).unwrap_or_else(|| panic!("no row: {path}"));
        unused.remove(field);
        assert!(!is_users || !row[2].is_empty(), "the row of {path} changes a user's field, and names no test");
        for name in code_spans(&row[2]).filter_map(|test| test.rsplit("::").next()) {
            assert!(tests.contains(&format!("fn {name}(")), "the test {name} does not exist");
        }
    }
    assert!(unused.is_empty(), "{MANIFEST} shows no difference in {unused:?}");
}
