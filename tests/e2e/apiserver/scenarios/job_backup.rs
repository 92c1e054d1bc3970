//! Checks which service accounts may create and read the Secret that contains the job backup.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{
    AGENT_ACCOUNT, INSTALLATION, JOB_BACKUP_SECRET, JOB_BACKUP_SECRET_TYPE, SERVER_ACCOUNT, TOKEN_SECRET,
};
use serde_json::json;
use test_support::wait::wait_until;

use super::controller::{new_controller_managed_namespace, wait_for_managed};
use super::permissions::user_name;
use super::samples::{SERVERS, server_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::namespace::Namespace;

/// Only the sidecars' account can read the Secret with the backup of dkron's jobs. Servers get that Secret even if their
/// jobs have the token of an account of their own. The Secret remains after the servers are deleted.
pub fn only_sidecars_can_read_the_backup(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "jobs")?;
    let find_secret = |name| namespace.kubectl.find("secret", &namespace.name, name);
    namespace.run(&["create", "serviceaccount", "custom"])?;
    namespace.apply(&server_pod("x-0").replacen("\nspec:\n", "\nspec:\n  serviceAccountName: custom\n", 1))?;
    wait_until("the backup Secret", CONTROLLER_TIMEOUT, || find_secret(JOB_BACKUP_SECRET))?;
    namespace.apply(SERVERS)?;
    wait_for_managed(&namespace, "service", "dkron-leader")?;

    let permissions = wait_until("the sidecars to gain access to the backup", CONTROLLER_TIMEOUT, || {
        Ok(Some(secret_permissions(&namespace, SERVER_ACCOUNT)?).filter(|permissions| !permissions.is_empty()))
    })?;
    ensure!(permissions == "secrets [] [dkron-ha-jobs] [get update]", "unexpected permissions: {permissions}");
    cluster.add_summary_note(format!("kubectl auth can-i --list for {SERVER_ACCOUNT}: {permissions}"));
    for account in ["custom", "default", AGENT_ACCOUNT] {
        let permissions = secret_permissions(&namespace, account)?;
        ensure!(permissions.is_empty(), "{account} has access to Secrets: {permissions}");
    }

    namespace.wait_for_pods("dkron", 4)?;
    namespace.run(&["delete", "statefulset/dkron", "pod/x-0"])?;
    // The deletion of the token shows that the controller has seen the last server go.
    wait_until("the token to be deleted", CONTROLLER_TIMEOUT, || {
        Ok(find_secret(TOKEN_SECRET)?.is_none().then_some(()))
    })?;
    ensure!(
        namespace.get("secret", JOB_BACKUP_SECRET)?["type"] == JOB_BACKUP_SECRET_TYPE,
        "the backup Secret has the wrong type"
    );
    Ok(())
}

/// RBAC lets the controller create any Secret, but an admission policy only allows the type of the job backup together
/// with its name.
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

/// The permissions of a ServiceAccount on Secrets, as `kubectl auth can-i --list` prints them, with single spaces between
/// the columns.
fn secret_permissions(namespace: &Namespace, account: &str) -> Result<String> {
    let listing =
        namespace.run(&["auth", "can-i", "--list", &format!("--as={}", user_name(&namespace.name, account))])?;
    let rows = listing.stdout.lines().filter(|line| line.starts_with("secrets"));
    Ok(rows.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" "))
}
