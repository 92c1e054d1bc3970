//! Checks the tables in [`crate::cases`] against a real kubectl, whose path is in the environment variable `KUBECTL`.
//! These tests are ignored by default. `tests/e2e/apiserver/run` provides a kubectl and runs them.
//!
//! `kubectl annotate --local` parses a file like any other kubectl command, and prints its objects without a server.

use std::ffi::OsString;
use std::process::{Command, Stdio};

use dkron_ha::common::k8s::manifest::{read, to_yaml};
use serde_json::Value;

use crate::cases::{FILES, REJECTED, TRUNCATED_BY_KUBECTL, accepted_documents};
use crate::{expand_placeholders, object_names, parse_json};

fn kubectl_path() -> OsString {
    std::env::var_os("KUBECTL").expect("KUBECTL must be set to the path of kubectl")
}

/// Passes the text `file` through kubectl. Returns its objects as JSON, or kubectl's error message.
fn parse_with_kubectl(kubectl: &OsString, file: &str) -> Result<String, String> {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("file");
    std::fs::write(&path, file).unwrap();
    let output = Command::new(kubectl)
        .args(["annotate", "--local", "--output=json", "compared=yes", "--filename"])
        .arg(&path)
        .env_clear()
        .env("HOME", home.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Removes the fields that [`with_header`] and `kubectl annotate` added, and normalizes the numbers in the rest.
fn without_header(object: &Value) -> Value {
    let mut object = object.clone();
    for added in ["apiVersion", "kind", "metadata"] {
        object.as_object_mut().unwrap().remove(added);
    }
    normalize_numbers(&object)
}

/// Turns a test case into a Kubernetes object, because kubectl reads nothing else.
fn with_header(yaml: &str) -> String {
    let newline = if yaml.ends_with('\n') { "" } else { "\n" };
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\n{yaml}{newline}")
}

/// Converts numbers to kubectl's representation: a signed 64-bit integer where possible, and otherwise a float.
fn normalize_numbers(value: &Value) -> Value {
    match value {
        Value::Number(number) => match number.as_f64() {
            _ if number.is_i64() => value.clone(),
            Some(0.0) => 0.into(),
            Some(float) => float.into(),
            None => value.clone(),
        },
        Value::Array(items) => items.iter().map(normalize_numbers).collect(),
        Value::Object(entries) => entries.iter().map(|(key, value)| (key.clone(), normalize_numbers(value))).collect(),
        other => other.clone(),
    }
}

#[test]
#[ignore = "needs kubectl"]
fn kubectl_parses_the_accepted_cases_as_listed() {
    let cases = accepted_documents();
    let file = cases.iter().map(|(yaml, _)| with_header(yaml)).collect::<Vec<_>>().join("---\n");
    let parsed = read(parse_with_kubectl(&kubectl_path(), &file).unwrap().as_bytes()).unwrap();
    assert_eq!(parsed.len(), cases.len());
    for ((yaml, json), parsed) in cases.iter().zip(&parsed) {
        assert_eq!(normalize_numbers(&parse_json(json)), without_header(&parse_json(&parsed.json)), "{yaml:?}");
    }
}

#[test]
#[ignore = "needs kubectl"]
fn kubectl_reads_back_the_yaml_that_we_write() {
    let objects: Vec<_> = accepted_documents().iter().map(|(_, json)| with_header(&to_yaml(json).unwrap())).collect();
    let parsed = read(parse_with_kubectl(&kubectl_path(), &objects.join("---\n")).unwrap().as_bytes()).unwrap();
    assert_eq!(parsed.len(), objects.len());
    for ((yaml, json), parsed) in accepted_documents().iter().zip(&parsed) {
        assert_eq!(normalize_numbers(&parse_json(json)), without_header(&parse_json(&parsed.json)), "{yaml:?}");
    }
}

#[test]
#[ignore = "needs kubectl"]
fn kubectl_rejects_the_rejected_cases() {
    for yaml in REJECTED {
        assert!(parse_with_kubectl(&kubectl_path(), &with_header(yaml)).is_err(), "{yaml:?}");
    }
}

#[test]
#[ignore = "needs kubectl"]
fn kubectl_splits_files_into_objects_as_listed() {
    let truncated = TRUNCATED_BY_KUBECTL.iter().map(|(file, names)| (file, Some(*names)));
    for (file, expected) in FILES.iter().map(|(file, names)| (file, *names)).chain(truncated) {
        let parsed = match parse_with_kubectl(&kubectl_path(), &expand_placeholders(file)) {
            Ok(json) => Some(object_names(&read(json.as_bytes()).unwrap())),
            Err(message) if message.contains("no objects passed") => Some(String::new()),
            Err(_) => None,
        };
        assert_eq!(parsed.as_deref(), expected, "{file:?}");
    }
}
