//! The Secret with the copies of jobs: who makes it, and who may read it.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{INSTALLATION, JOBS, JOBS_TYPE, SERVER_ACCOUNT};
use serde_json::json;

use super::access::user;
use super::controller::labelled;
use super::plain::{SERVERS, server_pod};
use crate::cluster::{CONTROLLERS_ACT_WITHIN, Cluster};
use crate::namespace::Namespace;
use crate::wait::wait_until;

/// Only accounts whose token no job has; and the Secret outlives the set.
pub fn only_label_updaters_read_the_copy(cluster: &Cluster) -> Result<()> {
    let namespace = labelled(cluster, "jobs")?;
    let pod = |name, mounts| {
        let account = format!("\nspec:\n  serviceAccountName: theirs\n  automountServiceAccountToken: {mounts}\n");
        namespace.apply(&server_pod(name).replacen("\nspec:\n", &account, 1))
    };
    namespace.apply(SERVERS)?;
    let rights = until_reads(&namespace, SERVER_ACCOUNT, true)?;
    ensure!(rights == "secrets [] [dkron-ha-jobs] [get update]", "{rights}");
    cluster.note(format!("kubectl auth can-i --list, of {SERVER_ACCOUNT}: {rights}"));
    namespace.run(&["create", "serviceaccount", "theirs"])?;
    pod("x-0", false)?;
    until_reads(&namespace, "theirs", true)?;
    pod("y-0", true)?;
    until_reads(&namespace, "theirs", false)?;
    namespace.run(&["delete", "statefulset", "dkron"])?;
    until_reads(&namespace, SERVER_ACCOUNT, false)?;
    ensure!(namespace.get("secret", JOBS)?["type"] == JOBS_TYPE);
    Ok(())
}

/// RBAC lets the controller create Secrets; the policy lets it create one.
pub fn the_controller_creates_no_other_secret(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.namespace("jobs", &[])?;
    let create = |name: &str, kind: &str| {
        let metadata = json!({"name": name, "annotations": {"kubernetes.io/service-account.name": "default"}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": kind}).to_string();
        let controller = format!("--as={}", user(INSTALLATION, INSTALLATION));
        namespace.kubectl.run(&["create", "-f", "-", "--dry-run=server", &controller], Some(&secret))
    };
    for (name, kind) in [("other", JOBS_TYPE), (JOBS, "kubernetes.io/service-account-token")] {
        let said = wait_until("a refusal", CONTROLLERS_ACT_WITHIN, || Ok(create(name, kind)?.refused().ok()))?;
        ensure!(said.contains("ValidatingAdmissionPolicy 'dkron-ha-jobs'"), "{said}");
    }
    create(JOBS, JOBS_TYPE)?.ok().map(drop)
}

/// Waits until an account has rights to Secrets, or has none, and gives them as kubectl prints them.
fn until_reads(namespace: &Namespace, account: &str, reads: bool) -> Result<String> {
    wait_until(&format!("{account} to read the copy: {reads}"), CONTROLLERS_ACT_WITHIN, || {
        let listed =
            namespace.run(&["auth", "can-i", "--list", &format!("--as={}", user(&namespace.name, account))])?;
        let rights = listed.stdout.lines().filter(|line| line.starts_with("secrets")).flat_map(str::split_whitespace);
        Ok(Some(rights.collect::<Vec<_>>().join(" ")).filter(|rights| rights.is_empty() != reads))
    })
}
