//! Runs shell commands as a user of the test cluster would type them.

use std::env;
use std::path::Path;

use anyhow::Result;
use test_support::kubernetes::command::{self, Output};
use test_support::kubernetes::kubectl::Kubectl;

use crate::cluster::Cluster;

/// Runs `script` with `sh -e` in the project's root directory, and fails unless it succeeds. The script gets the
/// kubeconfig of `kubectl`, and finds the suite's builds of `dkron-ha` and `kubectl` first on its `PATH`.
pub fn run(cluster: &Cluster, kubectl: &Kubectl, script: &str) -> Result<Output> {
    let inherited_path = env::var_os("PATH").unwrap_or_default();
    let program_dirs = [cluster.assets.dkron_ha.parent(), cluster.assets.tool("kubectl").parent()]
        .map(|directory| directory.map(Path::to_owned).unwrap_or_default());
    let path = env::join_paths(program_dirs.into_iter().chain(env::split_paths(&inherited_path)))?;
    let mut shell = kubectl.with_environment(Path::new("sh"));
    shell.args(["-ec", script]).env("PATH", path).current_dir(env!("CARGO_MANIFEST_DIR"));
    command::run(&mut shell, "", script.to_owned())?.ok()
}
