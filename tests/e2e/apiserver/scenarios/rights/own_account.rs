//! Checks the rights of the ServiceAccount that a dkron pod runs as, whose token its jobs can read.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::{AGENT_ACCOUNT, BOUND_ROLES, CONTROLLER, JOB_BACKUP_SECRET, SERVER_ACCOUNT};
use dkron_ha::common::names::{annotation, label};
use serde_json::{Value, json};
use test_support::kubernetes::api::ApiRequest;
use test_support::wait::wait_until;

use super::shapes::managed;
use super::{Verdict, client_of, dry_run};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{ensure_json_eq, item_names};
use crate::namespace::Namespace;
use crate::scenarios::controller::{new_controller_managed_namespace, wait_for_managed};
use crate::scenarios::permissions::{ensure_permissions, user_name};
use crate::scenarios::samples::{SERVERS, agent_pod, server_pod, web_pod};

/// The bindings of a namespace in which no user's account has one of dkron-ha's roles.
const ONLY_OUR_ACCOUNTS: [(&str, &[&str]); 3] =
    [(AGENT_ACCOUNT, &[AGENT_ACCOUNT]), (JOB_BACKUP_SECRET, &[SERVER_ACCOUNT]), (SERVER_ACCOUNT, &[SERVER_ACCOUNT])];

/// Servers and agents keep their account, whether it is their own or `default`. It gains no right, and no policy
/// restricts the rights that its owner gives it.
pub fn own_account_is_bound_to_nothing(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "own-account")?;
    namespace.run(&["create", "serviceaccount", "own"])?;
    for account in ["own", "default"] {
        create_pod(&namespace, &agent(&format!("{account}-agent")), account)?;
        create_pod(&namespace, &server_pod(&format!("{account}-0")), account)?;
    }
    namespace.apply(&SERVERS.replace("      containers:", "      serviceAccountName: own\n      containers:"))?;
    namespace.wait_for_pods("dkron", 5)?;
    // The reconcile that restores a binding has seen every pod.
    wait_for_managed(&namespace, "service", "dkron-leader")?;
    for role in BOUND_ROLES {
        namespace.run(&["delete", "rolebinding", role])?;
    }
    wait_for_bindings(&namespace, &ONLY_OUR_ACCOUNTS)?;
    for account in ["own", "default"] {
        ensure_permissions(cluster, &user_name(&namespace.name, account), &namespace.name, &[])?;
    }

    namespace.run(&["create", "role", "patch", "--verb=patch", "--resource=pods"])?;
    let subject = format!("--serviceaccount={}:own", namespace.name);
    namespace.run(&["create", "rolebinding", "patch", "--role=patch", &subject])?;
    let client = client_of(cluster.kubectl(), &namespace.name, "own")?;
    let verdict = dry_run(&client, &change_image(&namespace, "dkron-0"))?;
    ensure!(verdict == Verdict::Allowed, "the owner's right is restricted: {verdict:?}");
    Ok(())
}

/// The controller removes a user's account from its own bindings. The policy `dkron-ha-server` restricts one that
/// another binding gives the role.
pub fn another_account_cannot_abuse_the_servers_role(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "other-account")?;
    namespace.run(&["create", "serviceaccount", "own"])?;
    create_pod(&namespace, &server_pod("solo-0"), "own")?;
    namespace.apply(&web_pod("neighbour"))?;
    wait_for_bindings(&namespace, &ONLY_OUR_ACCOUNTS)?;
    bind_as_the_controller(&namespace, SERVER_ACCOUNT, &[SERVER_ACCOUNT, "own"])?;
    wait_for_bindings(&namespace, &ONLY_OUR_ACCOUNTS)?;

    let subject = format!("--serviceaccount={}:own", namespace.name);
    namespace.run(&["create", "rolebinding", "by-hand", &format!("--clusterrole={SERVER_ACCOUNT}"), &subject])?;
    ensure_may_only_label_servers(cluster, &namespace, "own")
}

fn agent(name: &str) -> String {
    agent_pod(name).replace("labels:", "annotations: {dkron-ha.io/cluster: dkron}\n  labels:")
}

/// Fails unless the stored pod has `account`, and the stamp of this release.
fn create_pod(namespace: &Namespace, manifest: &str, account: &str) -> Result<()> {
    let manifest = manifest.replacen("\nspec:\n", &format!("\nspec:\n  serviceAccountName: {account}\n"), 1);
    let pod = namespace.kubectl.apply(&manifest, &["-o=json"])?.ok()?.json()?;
    ensure_json_eq("the ServiceAccount", &pod["spec"]["serviceAccountName"], account)?;
    ensure_json_eq("the stamp", &pod["metadata"]["annotations"][annotation::OWN_RIGHTS], "true")
}

fn bind_as_the_controller(namespace: &Namespace, role: &str, accounts: &[&str]) -> Result<()> {
    let subject = |name| json!({"kind": "ServiceAccount", "namespace": namespace.name, "name": name});
    let fields = json!({"roleRef": {"name": role}, "subjects": accounts.iter().map(subject).collect::<Value>()});
    let binding = managed("rbac.authorization.k8s.io", "rolebindings", &namespace.name, role)?.with(&fields);
    let flags = ["--server-side", &format!("--field-manager={CONTROLLER}")];
    namespace.kubectl.apply(&binding.body.to_string(), &flags)?.ok().map(drop)
}

/// Waits until the namespace has exactly these `RoleBinding`s, given as their names and their subjects' names.
fn wait_for_bindings(namespace: &Namespace, expected: &[(&str, &[&str])]) -> Result<()> {
    let mut actual = Value::Null;
    let result = wait_until(&format!("the bindings {expected:?}"), CONTROLLER_TIMEOUT, || {
        let bindings = namespace.kubectl.list_json("rolebindings", &namespace.name)?;
        actual = bindings.iter().map(|it| json!([it["metadata"]["name"], item_names(&it["subjects"])])).collect();
        Ok((actual == json!(expected)).then_some(()))
    });
    result.with_context(|| format!("the last poll found {actual}"))
}

/// The account may set the sidecar's label and annotation on a server, and change nothing else in any pod.
fn ensure_may_only_label_servers(cluster: &Cluster, namespace: &Namespace, account: &str) -> Result<()> {
    let client = client_of(cluster.kubectl(), &namespace.name, account)?;
    let patch = |pod, change: &Value| patch_pod(namespace, pod, change.clone());
    let leader_label = json!({"metadata": {"labels": {(label::LEADER): "true"}}});
    let formed = json!({"metadata": {"annotations": {(annotation::FORMED): "true"}}});
    for request in [patch("solo-0", &leader_label), patch("solo-0", &formed), patch("solo-0/status", &leader_label)] {
        let verdict = dry_run(&client, &request)?;
        ensure!(verdict == Verdict::Allowed, "{request:?}: {verdict:?}");
    }
    let other_label = json!({"metadata": {"labels": {"app": "other"}}});
    let other_annotation = json!({"metadata": {"annotations": {(annotation::OWN_RIGHTS): null}}});
    for request in [
        change_image(namespace, "neighbour"),
        change_image(namespace, "solo-0"),
        patch("neighbour", &leader_label),
        patch("neighbour/status", &leader_label),
        patch("solo-0/status", &json!({"status": {"phase": "Failed"}})),
        patch("solo-0/status", &other_label),
        patch("solo-0", &other_label),
        patch("solo-0", &other_annotation),
    ] {
        let verdict = dry_run(&client, &request)?;
        let is_refused = matches!(&verdict, Verdict::Refused(message) if message.contains("Policy 'dkron-ha-server'"));
        ensure!(is_refused, "{request:?}: {verdict:?}");
    }
    Ok(())
}

fn patch_pod(namespace: &Namespace, pod: &str, patch: Value) -> ApiRequest {
    ApiRequest::merge_patch(format!("/api/v1/namespaces/{}/pods/{pod}", namespace.name), patch)
}

fn change_image(namespace: &Namespace, pod: &str) -> ApiRequest {
    let patch = json!({"spec": {"containers": [{"name": "dkron", "image": "registry.example/other:1"}]}});
    ApiRequest { content_type: "application/strategic-merge-patch+json", ..patch_pod(namespace, pod, patch) }
}
