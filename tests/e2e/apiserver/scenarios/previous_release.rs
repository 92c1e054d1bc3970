//! Upgrades an installation of the previous release and goes back, on the control plane where no pods run.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use test_support::kubernetes::command;
use test_support::kubernetes::kubectl::Kubectl;

use super::deployment::{disable_admission, stored_installation, uninstall};
use super::rendered::{DEPLOY_DIR, manifests_yaml};
use crate::cluster::Cluster;
use crate::installed_objects::{ObjectsByName, compare, fetch_live, index_by_name, normalize};

const COMMIT: &str = include_str!("../../../compatibility/previous-release").trim_ascii();

/// Installs this release if its argument is true, and otherwise the previous one.
type Install<'a> = &'a dyn Fn(bool) -> Result<command::Output>;

/// Whether the repository has the release's commit. A shallow clone does not.
pub fn is_available() -> bool {
    git().args(["cat-file", "-e", &format!("{COMMIT}:deploy")]).output().is_ok_and(|output| output.status.success())
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR"));
    git
}

/// With each method, an upgrade stores the same objects as a new installation, going back restores those of the
/// previous release, and uninstalling leaves none.
pub fn upgrades_goes_back_and_uninstalls_with_every_method(cluster: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let old_deploy = extract_deploy_directory(directory.path())?;
    let kubectl = cluster.bare_control_plane()?.kubectl();
    let helm = cluster.helm()?;
    let (old_base, new_base) = (format!("{old_deploy}/base"), format!("{DEPLOY_DIR}/base"));
    // That release's tests have shown that its `manifests` command prints these objects.
    let old_manifests = kubectl.run(&["kustomize", &old_base], None)?.ok()?.stdout;
    let new_manifests = manifests_yaml(&[])?;
    let old_objects = kubectl.run(&["create", "--dry-run=client", "-o=json", "-f=-"], Some(&old_manifests))?;
    let old_objects = old_objects.ok()?.json_stream()?;
    let stored_old = || {
        let stored: Vec<_> = fetch_live(kubectl, &old_objects)?.into_iter().map(normalize).collect();
        anyhow::Ok(index_by_name(&stored))
    };

    kubectl.apply(&new_manifests, &[])?.ok()?;
    let new_installation = stored_installation(kubectl)?;
    uninstall(kubectl)?;

    let with_manifests = |is_new| kubectl.apply(if is_new { &new_manifests } else { &old_manifests }, &[])?.ok();
    let with_kustomize = |is_new| kubectl.run(&["apply", "-k", if is_new { &new_base } else { &old_base }], None)?.ok();
    let with_helm = |is_new| {
        let chart = format!("{}/helm/dkron-ha", if is_new { DEPLOY_DIR } else { &old_deploy });
        helm.run(&["upgrade", "--install", INSTALLATION, &chart, "-n", INSTALLATION, "--create-namespace"])?.ok()
    };
    let methods: [(&str, Install<'_>); 3] =
        [("manifests", &with_manifests), ("kustomize", &with_kustomize), ("Helm", &with_helm)];
    for (method, install) in methods {
        install(false)?;
        let old_installation = stored_old()?;
        install(true)?;
        ensure_same(&format!("an upgrade with {method}"), stored_installation(kubectl)?, new_installation.clone())?;
        install(false)?;
        ensure_same(&format!("going back with {method}"), stored_old()?, old_installation)?;
        if method == "Helm" {
            uninstall_release(cluster, kubectl)?;
        }
        uninstall(kubectl)?;
        // The previous release is the one that is installed now, and it may have objects that this one lacks.
        kubectl.run(&["delete", "--ignore-not-found", "-f", "-"], Some(&old_manifests))?.ok()?;
    }
    Ok(())
}

fn extract_deploy_directory(directory: &Path) -> Result<String> {
    let archive = directory.join("deploy.tar");
    command::run(git().args(["archive", COMMIT, "deploy", "--output"]).arg(&archive), "", "git archive".into())?
        .ok()?;
    command::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(directory), "", "tar".into())?.ok()?;
    Ok(directory.join("deploy").display().to_string())
}

/// Ignores the Namespace, which Helm does not label.
fn ensure_same(step: &str, mut actual: ObjectsByName, mut expected: ObjectsByName) -> Result<()> {
    for objects in [&mut actual, &mut expected] {
        objects.retain(|name, _| !name.starts_with("Namespace "));
    }
    let differences = compare(&actual, &expected);
    ensure!(!expected.is_empty() && differences.is_empty(), "{step} left differences:\n{}", differences.join("\n"));
    Ok(())
}

fn uninstall_release(cluster: &Cluster, kubectl: &Kubectl) -> Result<()> {
    disable_admission(kubectl)?;
    let helm = cluster.helm()?;
    helm.run(&["uninstall", INSTALLATION, "-n", INSTALLATION, "--wait"])?.ok()?;
    let remaining = fetch_live(kubectl, &helm.template(INSTALLATION, &[])?)?;
    ensure!(remaining.is_empty(), "helm uninstall left these objects: {remaining:?}");
    Ok(())
}
