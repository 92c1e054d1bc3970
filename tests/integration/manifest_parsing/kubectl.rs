//! The tables of [`crate::forms`] against a real kubectl, named by the variable `KUBECTL`. `tests/e2e/apiserver/run` has one, and runs these.
//!
//! `kubectl annotate --local` reads a file as every command does and prints the objects, without any server.

use std::ffi::OsString;
use std::process::{Command, Stdio};

use dkron_ha::common::k8s::manifest::{read, to_yaml};
use serde_json::Value;

use crate::forms::{DROPPED, FILES, REFUSED, accepted};
use crate::{names, value, written_out};

fn kubectl() -> OsString {
    std::env::var_os("KUBECTL").expect("KUBECTL names one")
}

/// What kubectl prints of a file, or its message.
fn printed(kubectl: &OsString, file: &str) -> Result<String, String> {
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

/// The object under a form: everything but the annotation and what [`with_head`] adds.
fn form(object: &Value) -> Value {
    let mut object = object.clone();
    for added in ["apiVersion", "kind", "metadata"] {
        object.as_object_mut().unwrap().remove(added);
    }
    settled(&object)
}

fn with_head(form: &str) -> String {
    let end = if form.ends_with('\n') { "" } else { "\n" };
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\n{form}{end}")
}

/// Numbers as kubectl holds them in the end: 64-bit signed integers, else floats.
fn settled(value: &Value) -> Value {
    match value {
        Value::Number(number) => match number.as_f64() {
            _ if number.is_i64() => value.clone(),
            Some(0.0) => 0.into(),
            Some(float) => float.into(),
            None => value.clone(),
        },
        Value::Array(items) => items.iter().map(settled).collect(),
        Value::Object(entries) => entries.iter().map(|(key, value)| (key.clone(), settled(value))).collect(),
        other => other.clone(),
    }
}

#[test]
#[ignore = "needs a kubectl"]
fn forms_mean_to_kubectl_what_the_tables_say() {
    let forms = accepted();
    let file = forms.iter().map(|(yaml, _)| with_head(yaml)).collect::<Vec<_>>().join("---\n");
    let theirs = read(printed(&kubectl(), &file).unwrap().as_bytes()).unwrap();
    assert_eq!(theirs.len(), forms.len());
    for ((yaml, json), theirs) in forms.iter().zip(&theirs) {
        assert_eq!(settled(&value(json)), form(&value(&theirs.json)), "{yaml:?}");
    }
}

#[test]
#[ignore = "needs a kubectl"]
fn what_is_written_means_the_same_to_kubectl() {
    let objects: Vec<_> = accepted().iter().map(|(_, json)| with_head(&to_yaml(json).unwrap())).collect();
    let theirs = read(printed(&kubectl(), &objects.join("---\n")).unwrap().as_bytes()).unwrap();
    assert_eq!(theirs.len(), objects.len());
    for ((yaml, json), theirs) in accepted().iter().zip(&theirs) {
        assert_eq!(settled(&value(json)), form(&value(&theirs.json)), "{yaml:?}");
    }
}

#[test]
#[ignore = "needs a kubectl"]
fn what_the_tables_refuse_is_refused_by_kubectl() {
    for yaml in REFUSED {
        assert!(printed(&kubectl(), &with_head(yaml)).is_err(), "{yaml:?}");
    }
}

#[test]
#[ignore = "needs a kubectl"]
fn files_fall_apart_for_kubectl_as_the_tables_say() {
    let dropped = DROPPED.iter().map(|(file, names)| (file, Some(*names)));
    for (file, expected) in FILES.iter().map(|(file, names)| (file, *names)).chain(dropped) {
        let theirs = match printed(&kubectl(), &written_out(file)) {
            Ok(json) => Some(names(&read(json.as_bytes()).unwrap())),
            Err(message) if message.contains("no objects passed") => Some(String::new()),
            Err(_) => None,
        };
        assert_eq!(theirs.as_deref(), expected, "{file:?}");
    }
}
