//! Installs and uninstalls dkron-ha on a second, empty control plane. No pods run there, so the webhook never has a
//! ready replica.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use dkron_ha::common::names::object::{GUARD_POLICY, INSTALLATION};
use serde_json::Value;
use test_support::kubernetes::api::ApiClient;
use test_support::kubernetes::command::Output;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use super::rendered::{DEPLOY_DIR, manifests_objects, manifests_yaml};
use super::samples::{SERVERS, WEB_SET, server_pod, web_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::installed_objects::{ObjectsByName, compare, fetch_live, index_by_name, normalize};
use crate::snapshot::list_all_objects;

/// `dkron-ha manifests | kubectl apply -f -` and `kubectl apply -k deploy/base` store the same objects, and repeating
/// either command changes nothing.
pub fn manifests_and_kustomize_store_the_same_objects(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.bare_control_plane()?.kubectl();
    let from_manifests = install_twice_and_uninstall(kubectl, &["-f", "-"], Some(&manifests_yaml(&[])?))?;
    let from_kustomize = install_twice_and_uninstall(kubectl, &["-k", &format!("{DEPLOY_DIR}/base")], None)?;
    let differences = compare(&from_manifests, &from_kustomize);
    ensure!(differences.is_empty(), "dkron-ha manifests differs from Kustomize:\n{}", differences.join("\n"));
    Ok(())
}

/// Installs dkron-ha twice with `kubectl apply`, and then uninstalls it. Returns the objects that the first apply
/// stored, and fails if the second one changes them.
fn install_twice_and_uninstall(kubectl: &Kubectl, source_flags: &[&str], stdin: Option<&str>) -> Result<ObjectsByName> {
    let run = |verb: &str| kubectl.run(&[&[verb], source_flags].concat(), stdin)?.ok();
    run("apply")?;
    let stored = stored_installation(kubectl)?;
    run("apply")?;
    let changes = compare(&stored, &stored_installation(kubectl)?);
    ensure!(changes.is_empty(), "a second apply {source_flags:?} made changes:\n{}", changes.join("\n"));
    let diff = run("diff")?;
    ensure!(diff.stdout.is_empty(), "expected an empty diff: {diff}");
    uninstall(kubectl)?;
    Ok(stored)
}

/// After dkron-ha is installed and uninstalled, the cluster has exactly the objects that it had before, with the same
/// `resourceVersion`s. If the admission policy that blocks uninjected dkron servers (the guard) is left over after the
/// webhook's namespace is deleted, it blocks no pods.
pub fn install_and_uninstall_leave_no_trace(cluster: &Cluster) -> Result<()> {
    let kubectl = &cluster.bare_control_plane()?.kubectl().in_namespace("default")?;
    let label = format!("{INJECTION}={INJECTION_ENABLED}");
    kubectl.run(&["label", "namespace", "default", &label], None)?.ok()?;
    kubectl.apply(&format!("{SERVERS}---{WEB_SET}---{}", web_pod("standalone")), &[])?.ok()?;
    let api = ApiClient::for_user_of(kubectl)?;
    let before = wait_until("the cluster's objects to stop changing", CONTROLLER_TIMEOUT, || {
        let pod_count = kubectl.list_json("pods", "default")?.len();
        let snapshot = list_all_objects(&api)?;
        thread::sleep(Duration::from_secs(1));
        Ok((pod_count == 3 && list_all_objects(&api)? == snapshot).then_some(snapshot))
    })?;

    kubectl.apply(&manifests_yaml(&[])?, &[])?.ok()?;
    wait_until("dkron pods to be blocked by the unavailable webhook", CONTROLLER_TIMEOUT, || {
        let output = dry_run(kubectl, &server_pod("x-0"))?;
        Ok(output.stderr.contains("no endpoints available for service").then_some(()))
    })?;
    for unrelated in [web_pod("another"), WEB_SET.replace("name: web}", "name: web-too}")] {
        dry_run(kubectl, &unrelated)?.ok()?;
    }

    kubectl.run(&["delete", "mutatingwebhookconfiguration", INSTALLATION], None)?.ok()?;
    wait_until("the guard to reject server pods", CONTROLLER_TIMEOUT, || {
        Ok(dry_run(kubectl, &server_pod("x-0"))?.stderr.contains(GUARD_POLICY).then_some(()))
    })?;
    kubectl.run(&["delete", "namespace", INSTALLATION, "--wait"], None)?.ok()?;
    wait_until("the guard to stop rejecting server pods", CONTROLLER_TIMEOUT, || {
        Ok(dry_run(kubectl, &server_pod("x-0"))?.status.success().then_some(()))
    })?;
    uninstall(kubectl)?;

    let after = list_all_objects(&api)?;
    let differences = compare(&before, &after);
    ensure!(differences.is_empty(), "the uninstall left these changes:\n{}", differences.join("\n"));
    cluster.add_summary_note(format!(
        "install and uninstall left all {} objects and their versions unchanged",
        after.len()
    ));
    Ok(())
}

fn dry_run(kubectl: &Kubectl, manifest: &str) -> Result<Output> {
    kubectl.apply(manifest, &["--dry-run=server"])
}

/// Fetches and normalizes every object of a default installation. Fails if one is missing.
pub fn stored_installation(kubectl: &Kubectl) -> Result<ObjectsByName> {
    let expected = manifests_objects(&[])?;
    let stored: Vec<Value> = fetch_live(kubectl, &expected)?.into_iter().map(normalize).collect();
    ensure!(stored.len() == expected.len(), "found {} of the {} installed objects", stored.len(), expected.len());
    Ok(index_by_name(&stored))
}

/// Deletes the webhook configuration, and the bindings of the admission policy that blocks uninjected dkron servers
/// (the guard), so that neither can reject dkron pods. These are the first steps of the uninstall in `docs/install.md`.
pub fn disable_admission(kubectl: &Kubectl) -> Result<()> {
    let delete = |objects: &[&str]| kubectl.run(&[&["delete", "--ignore-not-found"], objects].concat(), None)?.ok();
    delete(&[
        "validatingadmissionpolicybinding",
        &format!("{GUARD_POLICY}-injection"),
        &format!("{GUARD_POLICY}-injected"),
    ])?;
    delete(&["mutatingwebhookconfiguration", INSTALLATION])?;
    Ok(())
}

/// Uninstalls dkron-ha as `docs/install.md` describes, and fails if any of its objects remains.
pub fn uninstall(kubectl: &Kubectl) -> Result<()> {
    disable_admission(kubectl)?;
    kubectl.run(&["delete", "--ignore-not-found", "-f", "-"], Some(&manifests_yaml(&[])?))?.ok()?;
    let remaining = fetch_live(kubectl, &manifests_objects(&[])?)?;
    ensure!(remaining.is_empty(), "the uninstall left these objects: {remaining:?}");
    Ok(())
}
