//! Runs the `helm` program with this repository's chart.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::Value;
use test_support::kubernetes::command::{self, Output};
use test_support::kubernetes::kubectl::Kubectl;

use crate::corpus;

pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/helm/dkron-ha");

pub struct Helm {
    program: PathBuf,
    kubeconfig: PathBuf,
    home: PathBuf,
}

impl Helm {
    /// Helm will use the kubeconfig of `kubectl`, and a home directory next to that file.
    pub fn new(program: PathBuf, kubectl: &Kubectl) -> Self {
        let home = kubectl.kubeconfig.with_file_name("helm");
        Self { program, kubeconfig: kubectl.kubeconfig.clone(), home }
    }

    /// Runs `helm` and waits for it to exit. Call [`Output::ok`] to require success.
    pub fn run(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = Command::new(&self.program);
        command.args(arguments).env_clear().env("HOME", &self.home).env("KUBECONFIG", &self.kubeconfig);
        command::run(&mut command, "", format!("helm {}", arguments.join(" ")))
    }

    /// The objects that `helm template` renders for this namespace. `values` are extra flags, such as `--set`.
    pub fn template(&self, namespace: &str, values: &[&str]) -> Result<Vec<Value>> {
        let rendered =
            self.run(&[&["template", "dkron-ha", CHART, "--namespace", namespace], values].concat())?.ok()?;
        let objects = corpus::parse_objects(rendered.stdout.as_bytes())?;
        ensure!(!objects.is_empty(), "helm template rendered no objects");
        Ok(objects)
    }
}
