//! `dkron-ha inject`: runs the webhook's injection engine on manifest files.

use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use serde_json::Value;

use crate::cli::exit::Exit;
use crate::cli::flags::PodFlags;
use crate::cli::input::{input_name, read_documents};
use crate::cli::offline::{
    AdmissionRecord, AppliedDocument, OfflineCluster, SharedClusters, apply_documents, pods_for_workload,
};
use crate::cli::terminal::output::{stderr, stdout};
use crate::common::k8s::manifest::{self, Document};
use crate::injection::Engine;
use crate::webhook::admission::Reviewer;

/// Inject dkron-ha into manifest files, as the webhook would
///
/// Reads YAML or JSON and prints the objects as the API server would store them. Their order is kept, but comments are
/// lost. If an object is rejected, it is omitted, the reason is printed to stderr, and the exit code is 1.
#[derive(Debug, Args)]
pub struct Inject {
    /// Manifest file or directory to inject, or - for stdin; can be repeated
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
        let inputs = self.filename.iter().map(|path| read_documents(std::slice::from_ref(path)));
        let inputs = inputs.collect::<anyhow::Result<Vec<_>>>()?;
        let documents = inputs.concat();
        let settings = self.settings.to_settings();
        let clusters = SharedClusters::new(&settings);
        let engine = Engine::new(settings, Box::new(clusters.clone()));
        let cluster =
            OfflineCluster { default_namespace: self.namespace, preview_pods: self.pods, dkron_clusters: clusters };
        let mut call_webhook = |request: &str| engine.review(request.as_bytes()).map(|response| response.body);
        let applied = apply_documents(&documents, &cluster, &mut call_webhook)?;
        let records = applied.iter().flat_map(|document| &document.admissions);
        let exit = print_diagnostics(records, self.explain.then_some(&engine))?;
        // `applied` has one entry for each document, so each input takes as many entries as it has documents.
        let mut results = applied.iter();
        for (path, input) in self.filename.iter().zip(&inputs) {
            let own_results: Vec<_> = results.by_ref().take(input.len()).collect();
            let has_dkron = own_results.into_iter().any(has_message) || input.iter().any(|it| runs_dkron(&engine, it));
            if !has_dkron {
                writeln!(stderr(), "Warning: {} contains no workload that runs dkron", input_name(path))?;
            }
        }
        let output: Vec<Document> = applied.into_iter().flat_map(output_documents).collect();
        stdout().write_all(manifest::write(&output)?.as_bytes()).context("standard output")?;
        Ok(exit)
    }
}

/// Whether admission has rejected an object of the document, or has warned about one.
fn has_message(applied: &AppliedDocument) -> bool {
    applied.admissions.iter().any(|record| record.outcome.rejection.is_some() || !record.outcome.warnings.is_empty())
}

/// Whether the document, or an item of a list, is a dkron pod or has one in its template.
fn runs_dkron(engine: &Engine, document: &Document) -> bool {
    let object: Value = serde_json::from_str(&document.json).unwrap_or_default();
    let objects = object["items"].as_array().into_iter().flatten().chain([&object]);
    let mut candidates =
        objects.flat_map(|object| pods_for_workload(object).into_iter().take(1).chain([object.clone()]));
    candidates.any(|candidate| engine.explain("", &candidate.to_string()).is_some())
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
    explainer: Option<&Engine>,
) -> io::Result<Exit> {
    let mut exit = Exit::Success;
    let mut out = stderr();
    // The pods of a workload follow it.
    for record in records {
        if let Some(table) = explainer.and_then(|engine| engine.explain(&record.namespace, &record.submitted.json)) {
            write!(out, "{}: {table}", record.title)?;
        }
        for warning in &record.outcome.warnings {
            writeln!(out, "Warning: {}: {warning}", record.title)?;
        }
        if let Some(rejection) = &record.outcome.rejection {
            exit = Exit::Failure;
            writeln!(out, "Error: line {}: {} was rejected: {rejection}", record.submitted.line, record.title)?;
        }
    }
    Ok(exit)
}
