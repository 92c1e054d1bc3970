//! Reads the manifests of the golden tests (`tests/fixtures/manifests`), and sends them to the API server.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use dkron_ha::common::k8s::manifest;
use serde_json::Value;
use test_support::kubernetes::command::Output;
use test_support::kubernetes::kubectl::Kubectl;

pub const CORPUS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/manifests");

/// Test manifests that a plain `kubectl apply` refuses because of the very feature that they test. Each entry has the
/// file name, and the kubectl subcommand and flags to use instead.
const SPECIAL_COMMANDS: &[(&str, &[&str])] = &[
    // `apply` needs a name, and this file has only `generateName`.
    ("reject-server-generate-name.yaml", &["create"]),
    // This file has fields that Kubernetes does not know yet. Strict validation would reject them, not drop them.
    ("server-unknown-future-fields.yaml", &["apply", "--validate=warn"]),
];

/// The only file in `tests/fixtures/manifests` that the API server rejects as invalid, whichever kubectl command sends
/// it.
pub const INVALID_FILE: &str = "reject-number-for-text.yaml";

/// The kubectl subcommand and flags with which a user would send this file.
pub fn command_for(file: &Path) -> &'static [&'static str] {
    SPECIAL_COMMANDS.iter().find(|(name, _)| file.ends_with(name)).map_or(&["apply"], |(_, command)| command)
}

/// Every file in `tests/fixtures/manifests` that the API server accepts as valid, sorted by name.
pub fn valid_files() -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(CORPUS_DIR).with_context(|| format!("reading {CORPUS_DIR}"))? {
        let path = entry?.path();
        let is_manifest = path.extension().is_some_and(|extension| extension == "yaml" || extension == "json");
        if is_manifest && !path.ends_with(INVALID_FILE) {
            files.push(path);
        }
    }
    files.sort();
    for (name, _) in SPECIAL_COMMANDS {
        ensure!(files.iter().any(|file| file.ends_with(name)), "{name} is missing from {CORPUS_DIR}");
    }
    Ok(files)
}

/// Parses a manifest with dkron-ha's own parser. A List is replaced by its items.
pub fn parse_objects(text: &[u8]) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for document in manifest::read(text)? {
        flatten(serde_json::from_str(&document.json)?, &mut objects)?;
    }
    Ok(objects)
}

fn flatten(mut object: Value, objects: &mut Vec<Value>) -> Result<()> {
    if !object["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) {
        objects.push(object);
        return Ok(());
    }
    match object["items"].take() {
        Value::Array(items) => items.into_iter().try_for_each(|item| flatten(item, objects)),
        Value::Null => Ok(()),
        other => bail!("the items of a List must be an array, but are {other}"),
    }
}

/// Runs kubectl with `command`, passing each file as `--filename`.
pub fn send(kubectl: &Kubectl, command: &[&str], files: &[impl AsRef<Path>]) -> Result<Output> {
    let file_flags: Vec<_> = files.iter().map(|file| format!("--filename={}", file.as_ref().display())).collect();
    let arguments: Vec<_> = command.iter().copied().chain(file_flags.iter().map(String::as_str)).collect();
    kubectl.run(&arguments, None)
}

/// The namespaces that the objects in these files specify.
pub fn namespaces(files: &[PathBuf]) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for file in files {
        let objects = parse_objects(&fs::read(file)?).with_context(|| file.display().to_string())?;
        names.extend(objects.iter().filter_map(|object| object["metadata"]["namespace"].as_str().map(str::to_owned)));
    }
    Ok(names)
}
