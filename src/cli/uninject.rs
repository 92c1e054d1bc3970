//! `dkron-ha uninject`: files, or a set in a cluster, as they were before.

use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::ensure;
use clap::{ArgGroup, Args};
use hyper::Method;
use kube::Client;
use serde_json::{Value, json};

use super::exit::Done;
use super::inject::read;
use super::kubernetes::ClusterFlags;
use crate::cli::api_client;
use crate::common::k8s::manifest;
use crate::injection::uninject::{is_injected, joins_by_itself, uninject, uninject_live};

/// Takes out what was injected, and puts back what was replaced. What is not known any more is named on standard error.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true))]
pub struct Uninject {
    /// A StatefulSet in the cluster: it is opted out, and Kubernetes replaces its pods by plain ones
    #[arg(group = "what")]
    set: Option<String>,
    /// File to read and print, - for standard input; may be given several times
    #[arg(short, long = "filename", value_name = "FILE", group = "what")]
    filename: Vec<PathBuf>,
    /// Print the set as the cluster would store it, and change nothing
    #[arg(long, conflicts_with = "filename")]
    dry_run: bool,
    /// Also where the set does not say whom it joins, or only in a configuration file
    #[arg(long, conflicts_with = "filename")]
    force: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Uninject {
    /// Runs the command.
    pub fn run(self) -> anyhow::Result<Done> {
        let (text, warnings) = match &self.set {
            Some(set) => self.cluster.run(async |client| self.live(&client, api_client::bare_name(set)).await)?,
            None => self.files()?,
        };
        warnings.iter().try_for_each(|warning| writeln!(io::stderr(), "Warning: {warning}"))?;
        io::stdout().write_all(text.as_bytes())?;
        Ok(Done::Well)
    }

    fn files(&self) -> anyhow::Result<(String, Vec<String>)> {
        let (mut documents, mut warnings) = (read(&self.filename)?, Vec::new());
        for document in &mut documents {
            let mut object: Value = serde_json::from_str(&document.json)?;
            warnings.extend(uninject(&mut object));
            document.json = object.to_string();
        }
        Ok((manifest::write(&documents)?, warnings))
    }

    /// Untyped, so that fields of a newer Kubernetes survive.
    async fn live(&self, client: &Client, name: &str) -> anyhow::Result<(String, Vec<String>)> {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", client.default_namespace());
        let mut set = api_client::get(client, &path).await?;
        ensure!(is_injected(&set), "statefulset.apps/{name} is not injected");
        ensure!(
            self.force || self.dry_run || joins_by_itself(&set),
            "statefulset.apps/{name} has no --retry-join, so plain pods would not find each other; add one, or say --force"
        );
        let before = set.clone();
        let warnings = uninject_live(&mut set);
        // Over the spec that was read. The version changes with each word of the status.
        let unchanged =
            json!({"op": "test", "path": "/metadata/generation", "value": before["metadata"]["generation"]});
        let patch =
            [unchanged].into_iter().chain(json_patch::diff(&before, &set).iter().map(|one| json!(one))).collect();
        let path = format!("{path}?fieldManager=dkron-ha{}", if self.dry_run { "&dryRun=All" } else { "" });
        let mut stored = api_client::ask(client, Method::PATCH, &path, &patch).await?;
        if !self.dry_run {
            return Ok((format!("statefulset.apps/{name} uninjected\n"), warnings));
        }
        json_patch::merge(&mut stored, &json!({"metadata": {"managedFields": null}, "status": null}));
        Ok((manifest::to_yaml(&stored.to_string())?, warnings))
    }
}
