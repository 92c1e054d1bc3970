//! Runs shell commands as a user of the test cluster would type them.

use std::env;
use std::path::Path;

use anyhow::Result;

use crate::installed::Cluster;
use crate::kubernetes::command::{self, Output};
use crate::kubernetes::kubectl::Kubectl;

/// Types it into a shell of whoever has this `kubectl`, in the folder of the project, with `dkron-ha` as it is shipped.
pub fn type_in(cluster: &Cluster, kubectl: &Kubectl, line: &str) -> Result<Output> {
    let own = env::var_os("PATH").unwrap_or_default();
    let programs = [cluster.parts.dkron_ha.parent(), cluster.parts.kubernetes("kubectl").parent()]
        .map(|folder| folder.map(Path::to_owned).unwrap_or_default());
    let path = env::join_paths(programs.into_iter().chain(env::split_paths(&own)))?;
    let mut shell = kubectl.with_environment(Path::new("sh"));
    shell.args(["-ec", line]).env("PATH", path).current_dir(env!("CARGO_MANIFEST_DIR"));
    command::run(&mut shell, "", line.to_owned())?.ok()
}
