//! `dkron-ha inject`: runs the webhook's injection engine on manifest files.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;

use super::exit::Exit;
use super::flags::PodFlags;
use crate::cli::offline::{AdmissionRecord, AppliedDocument, OfflineCluster, SharedClusters, apply_documents};
use crate::common::k8s::manifest::{self, Document};
use crate::injection::Engine;
use crate::webhook::admission::{ReviewError, Reviewer};

/// Inject dkron-ha into manifest files, as the webhook would
///
/// Reads YAML or JSON and prints the objects as the API server would store them. Their order is kept, but comments are
/// lost. If an object is rejected, it is omitted, the reason is printed to stderr, and the exit code is 1.
#[derive(Debug, Args)]
pub struct Inject {
    /// Manifest file to inject, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Namespace for objects that do not specify one
    #[arg(short, long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Also print the pods that Kubernetes would create for each workload
    #[arg(long)]
    pods: bool,
    /// Print each object's effective settings and their sources to stderr
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    settings: PodFlags,
}

impl Inject {
    pub fn run(self) -> anyhow::Result<Exit> {
        let documents = read_documents(&self.filename)?;
        let clusters = SharedClusters::default();
        let engine = Engine::new(self.settings.to_settings(), Box::new(clusters.clone()));
        let explain = |record: &AdmissionRecord| {
            self.explain.then(|| engine.explain(&record.namespace, &record.submitted.json)).flatten()
        };
        let cluster =
            OfflineCluster { default_namespace: self.namespace, preview_pods: self.pods, dkron_clusters: clusters };
        let mut call_webhook = |request: &str| -> Result<Vec<u8>, ReviewError> {
            engine.review(request.as_bytes()).map(|response| response.body)
        };
        let applied = apply_documents(&documents, &cluster, &mut call_webhook)?;
        let exit = print_diagnostics(applied.iter().flat_map(|document| &document.admissions), explain)?;
        let output: Vec<Document> = applied.into_iter().flat_map(output_documents).collect();
        io::stdout().write_all(manifest::write(&output)?.as_bytes()).context("standard output")?;
        Ok(exit)
    }
}

/// Reads all documents from the files, in order.
pub fn read_documents(files: &[PathBuf]) -> anyhow::Result<Vec<Document>> {
    let mut documents = Vec::new();
    for file in files {
        let input = read_input(file)?;
        documents.extend(manifest::read(&input.bytes).context(input.name)?);
    }
    Ok(documents)
}

/// The contents of a `--filename` argument.
pub struct InputFile {
    /// The name to use in error messages.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// Reads a file, or stdin if the path is `-`.
pub fn read_input(file: &Path) -> anyhow::Result<InputFile> {
    if file.as_os_str() == "-" {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).context("standard input")?;
        return Ok(InputFile { name: "standard input".to_owned(), bytes });
    }
    let name = file.display().to_string();
    let bytes = std::fs::read(file).with_context(|| name.clone())?;
    Ok(InputFile { name, bytes })
}

/// Returns the documents to print: the document as the API server would store it, followed by the pods that Kubernetes
/// would create for it (with `--pods`). Rejected objects are left out.
fn output_documents(applied: AppliedDocument) -> Vec<Document> {
    let previews = applied.admissions.into_iter().filter(AdmissionRecord::is_admitted_pod_preview);
    let previews = previews.map(|record| Document { json: record.outcome.json, ..record.submitted });
    applied.stored.into_iter().chain(previews).collect()
}

/// Prints explanations, warnings and rejections to stderr. Returns [`Exit::Failure`] if an object was rejected.
fn print_diagnostics<'a>(
    records: impl Iterator<Item = &'a AdmissionRecord>,
    explain: impl Fn(&AdmissionRecord) -> Option<String>,
) -> io::Result<Exit> {
    let mut exit = Exit::Success;
    let mut out = io::stderr().lock();
    for record in records {
        if let Some(table) = explain(record) {
            write!(out, "{}: {table}", record.title)?;
        }
        for warning in &record.outcome.warnings {
            writeln!(out, "Warning: {}: {warning}", record.title)?;
        }
        if let Some(rejection) = &record.outcome.rejection {
            exit = Exit::Failure;
            writeln!(out, "Error: line {}: {} was rejected: {rejection}", record.line, record.title)?;
        }
    }
    Ok(exit)
}
