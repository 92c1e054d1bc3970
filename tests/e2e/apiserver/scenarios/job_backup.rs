//! Checks which service accounts may create and read the Secret that contains the job backup.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{INSTALLATION, JOB_BACKUP_SECRET, JOB_BACKUP_SECRET_TYPE, SERVER_ACCOUNT};
use serde_json::json;
use test_support::wait::wait_until;

use super::controller::new_controller_managed_namespace;
use super::permissions::user_name;
use super::samples::{SERVERS, server_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::namespace::Namespace;

/// A ServiceAccount can read the Secret with the backup of dkron's jobs only while server pods use that account and no
/// dkron container mounts its token. The second condition exists because jobs run in the dkron container and could use
/// the token. The Secret remains after the StatefulSet is deleted.
pub fn only_sidecars_can_read_the_backup(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "jobs")?;
    namespace.apply(SERVERS)?;
    let permissions = wait_for_secret_access(&namespace, SERVER_ACCOUNT, true)?;
    ensure!(permissions == "secrets [] [dkron-ha-jobs] [get update]", "unexpected permissions: {permissions}");
    cluster.add_summary_note(format!("kubectl auth can-i --list for {SERVER_ACCOUNT}: {permissions}"));

    let apply_pod_with_custom_account = |name: &str, automount: bool| {
        let spec = format!("\nspec:\n  serviceAccountName: custom\n  automountServiceAccountToken: {automount}\n");
        namespace.apply(&server_pod(name).replacen("\nspec:\n", &spec, 1))
    };
    namespace.run(&["create", "serviceaccount", "custom"])?;
    apply_pod_with_custom_account("x-0", false)?;
    wait_for_secret_access(&namespace, "custom", true)?;
    apply_pod_with_custom_account("y-0", true)?;
    wait_for_secret_access(&namespace, "custom", false)?;

    namespace.run(&["delete", "statefulset", "dkron"])?;
    wait_for_secret_access(&namespace, SERVER_ACCOUNT, false)?;
    ensure!(
        namespace.get("secret", JOB_BACKUP_SECRET)?["type"] == JOB_BACKUP_SECRET_TYPE,
        "the backup Secret has the wrong type"
    );
    Ok(())
}

/// RBAC lets the controller create any Secret, but an admission policy limits it to the name and type of the Secret
/// that holds the backup of dkron's jobs.
pub fn controller_cannot_create_other_secrets(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("jobs", &[])?;
    let create_as_controller = |name: &str, secret_type: &str| {
        // A Secret of the type `kubernetes.io/service-account-token` is invalid without this annotation.
        let metadata = json!({"name": name, "annotations": {"kubernetes.io/service-account.name": "default"}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": secret_type});
        let as_controller = format!("--as={}", user_name(INSTALLATION, INSTALLATION));
        namespace.kubectl.run(&["create", "-f", "-", "--dry-run=server", &as_controller], Some(&secret.to_string()))
    };
    for (name, secret_type) in
        [("other", JOB_BACKUP_SECRET_TYPE), (JOB_BACKUP_SECRET, "kubernetes.io/service-account-token")]
    {
        let error = wait_until("the Secret to be rejected", CONTROLLER_TIMEOUT, || {
            Ok(create_as_controller(name, secret_type)?.expect_failure().ok())
        })?;
        ensure!(
            error.contains("ValidatingAdmissionPolicy 'dkron-ha-jobs'"),
            "the Secret was rejected, but not by the admission policy: {error}"
        );
    }
    create_as_controller(JOB_BACKUP_SECRET, JOB_BACKUP_SECRET_TYPE)?.ok().map(drop)
}

/// Waits until a ServiceAccount has some permission on Secrets or, if `expect_access` is false, none. Returns those
/// permissions as `kubectl auth can-i --list` prints them, with single spaces between the columns.
fn wait_for_secret_access(namespace: &Namespace, account: &str, expect_access: bool) -> Result<String> {
    let change = if expect_access { "gain" } else { "lose" };
    let as_account = format!("--as={}", user_name(&namespace.name, account));
    wait_until(&format!("{account} to {change} access to the backup"), CONTROLLER_TIMEOUT, || {
        let listing = namespace.run(&["auth", "can-i", "--list", &as_account])?;
        let rows = listing.stdout.lines().filter(|line| line.starts_with("secrets"));
        let permissions = rows.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
        let has_access = !permissions.is_empty();
        Ok((has_access == expect_access).then_some(permissions))
    })
}
