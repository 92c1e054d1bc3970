//! Runs every manifest in `tests/fixtures/manifests` through injection. The result must match the golden file in
//! `tests/fixtures/expected`, be the same for the CLI and the HTTPS server, and be reversible with `uninject`.
//!
//! `UPDATE_GOLDEN=1 cargo test --test golden` regenerates the golden files. Review their diff like a code change.
//!
//! The manifests were written for this project. Each begins with what it shows, its source and the expected result; a
//! JSON file has that in the annotation `note`. A golden file marks with `audit:` the codes that kubectl does not print.

mod command_line;
mod expected_output;
mod https;
mod intent;
mod malformed_requests;
mod other_tools;
mod scheduling;
mod secrets;
mod server;
mod uninject;

use std::path::{Path, PathBuf};

/// The paths of all fixture manifests, sorted.
fn manifest_files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/manifests");
    let entries = std::fs::read_dir(directory).expect("the directory tests/fixtures/manifests");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "yaml" || extension == "json"));
    files.sort();
    assert!(files.len() >= 30, "found only {} fixture manifests", files.len());
    files
}

fn file_stem(file: &Path) -> String {
    file.file_stem().expect("a file name").to_string_lossy().into_owned()
}

/// Whether the webhook must reject an object of this fixture. The names of such files start with `reject-`.
fn expects_rejection(file: &Path) -> bool {
    file_stem(file).starts_with("reject-")
}
