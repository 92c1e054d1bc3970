//! `dkron-ha uninject`: undoes the injection in manifest files or in a live StatefulSet.

mod agents;
pub(super) mod dependents;
mod live;
pub(super) mod policies;
mod rollback;

use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use serde_json::Value;

use super::opt_in_out::procedure::Procedure;
use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::cluster::select::strip_kind_prefix;
use crate::cli::exit::Exit;
use crate::cli::input::read_documents;
use crate::cli::terminal::output::{stderr, stdout};
use crate::common::k8s::manifest;
use crate::injection::uninject::uninject;

/// Remove dkron-ha from manifest files or from a live StatefulSet
///
/// Removes what was injected and restores what was replaced. Prints a warning to stderr for each original value that is
/// no longer known, for each network policy that selects a label of injected pods, and for agents that could no longer
/// join their cluster.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("input").required(true))]
#[command(after_long_help = include_str!("../../../../docs/help/uninject.txt"))]
pub struct Uninject {
    /// Name of a live StatefulSet to opt out of injection; its pods are replaced with uninjected ones
    #[arg(group = "input")]
    set: Option<String>,
    /// Manifest file to uninject and print, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", group = "input")]
    filename: Vec<PathBuf>,
    /// Print the StatefulSet as the API server would store it, without changing it
    #[arg(long, conflicts_with = "filename")]
    dry_run: bool,
    /// Proceed even if a job is waiting, or the StatefulSet has no join setting, for example because that is in a file
    #[arg(long, conflicts_with = "filename")]
    force: bool,
    #[command(flatten)]
    procedure: Procedure,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Uninject {
    pub fn run(self) -> anyhow::Result<Exit> {
        match self.set.as_deref().map(strip_kind_prefix) {
            Some(name) => {
                self.cluster.with_client(async |client| Box::pin(self.uninject_stateful_set(&client, name)).await)?;
            }
            None => self.uninject_files()?,
        }
        Ok(Exit::Success)
    }

    fn uninject_files(&self) -> anyhow::Result<()> {
        let mut documents = read_documents(&self.filename)?;
        let mut warnings = Vec::new();
        for document in &mut documents {
            let mut object: Value = serde_json::from_str(&document.json)?;
            warnings.extend(uninject(&mut object));
            let items = object["items"].as_array().map_or(std::slice::from_ref(&object), Vec::as_slice);
            warnings.extend(agents::warnings(items, None, policies::INJECTED_LABELS));
            let found = policies::find_in_document(&object);
            warnings.extend(found.iter().filter_map(|policy| policies::warning(policy, policies::INJECTED_LABELS)));
            document.json = object.to_string();
        }
        let output = manifest::write(&documents)?;
        print_warnings(&warnings)?;
        Ok(stdout().write_all(output.as_bytes())?)
    }
}

fn print_warnings(warnings: &[String]) -> io::Result<()> {
    warnings.iter().try_for_each(|warning| writeln!(stderr(), "Warning: {warning}"))
}
