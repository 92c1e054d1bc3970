//! Checks that the Kustomize directories in `deploy/` render the same objects as `dkron-ha manifests`.

use anyhow::{Result, ensure};
use serde_json::Value;
use test_support::kubernetes::kubectl::Kubectl;

use crate::cluster::Cluster;
use crate::corpus;
use crate::installed_objects::{compare, index_by_name};
use crate::program::dkron_ha;

pub const DEPLOY_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy");

/// Each Kustomize directory, and the equivalent flags of `dkron-ha manifests`.
const KUSTOMIZATIONS: [(&str, &[&str]); 3] = [
    ("base", &[]),
    ("overlays/ha", &["--replicas=3", "--priority-class=system-cluster-critical"]),
    ("overlays/cert-manager", &["--certificates=cert-manager"]),
];

/// The base and each overlay render exactly the objects that `dkron-ha manifests` prints with the equivalent flags.
pub fn kustomize_output_matches_the_manifests_command(cluster: &Cluster) -> Result<()> {
    for (directory, flags) in KUSTOMIZATIONS {
        let from_kustomize = index_by_name(&kustomize(cluster.kubectl(), directory)?);
        let from_manifests = index_by_name(&manifests_objects(flags)?);
        let differences = compare(&from_kustomize, &from_manifests);
        ensure!(
            differences.is_empty(),
            "deploy/{directory} differs from dkron-ha manifests {flags:?}:\n{}",
            differences.join("\n")
        );
    }
    Ok(())
}

/// The output of `dkron-ha manifests` with these flags.
pub fn manifests_yaml(flags: &[&str]) -> Result<String> {
    Ok(dkron_ha(&[&["manifests"], flags].concat(), "")?.ok()?.stdout)
}

/// The objects that `dkron-ha manifests` prints with these flags.
pub fn manifests_objects(flags: &[&str]) -> Result<Vec<Value>> {
    corpus::parse_objects(manifests_yaml(flags)?.as_bytes())
}

fn kustomize(kubectl: &Kubectl, directory: &str) -> Result<Vec<Value>> {
    let output = kubectl.run(&["kustomize", &format!("{DEPLOY_DIR}/{directory}")], None)?.ok()?;
    corpus::parse_objects(output.stdout.as_bytes())
}
