//! Checks that dkron-ha reads and writes YAML and JSON manifests the way kubectl does.

mod cases;
mod kubectl;
mod reading;
mod writing;

use dkron_ha::common::k8s::manifest::{self, Document, ReadError};
use serde_json::Value;

fn read(text: &str) -> Result<Vec<Document>, ReadError> {
    manifest::read(text.as_bytes())
}

fn parse_json(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"))
}

const YAML_TEMPLATE: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: NAME";
const JSON_TEMPLATE: &str = r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "NAME"}}"#;

/// Replaces each `@a` with a YAML object named `a`, and each `$a` with the same object in JSON.
fn expand_placeholders(text: &str) -> String {
    let mut expanded = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '@' => expanded += &YAML_TEMPLATE.replace("NAME", &characters.next().unwrap().to_string()),
            '$' => expanded += &JSON_TEMPLATE.replace("NAME", &characters.next().unwrap().to_string()),
            other => expanded.push(other),
        }
    }
    expanded
}

/// The names of the objects, concatenated.
fn object_names(documents: &[Document]) -> String {
    documents
        .iter()
        .map(|document| parse_json(&document.json)["metadata"]["name"].as_str().expect("a name").to_owned())
        .collect()
}
