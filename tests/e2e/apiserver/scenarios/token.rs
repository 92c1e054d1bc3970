//! Follows the sidecars' token in the Secret `dkron-ha-token`, and tries each one against the API server.

use anyhow::{Context, Result, bail, ensure};
use dkron_ha::common::k8s::token::Claims;
use dkron_ha::common::names::object::{INSTALLATION, SERVER_ACCOUNT, TOKEN_SECRET};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::wait::wait_until;

use super::controller::{new_controller_managed_namespace, wait_for_managed};
use super::permissions::user_name;
use super::rendered::{manifests_objects, manifests_yaml};
use super::samples::{SERVERS, server_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::dedicated_cluster::DedicatedCluster;
use crate::namespace::Namespace;
use crate::program;

const SEVEN_DAYS: i64 = 7 * 24 * 3600;

/// The token is that of `dkron-ha-server`, and is valid for seven days. Its Secret exists only while a server does.
pub fn works_and_expires_and_goes_with_the_last_server(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "token")?;
    let find_secret = || namespace.kubectl.find("secret", &namespace.name, TOKEN_SECRET);
    ensure!(find_secret()?.is_none(), "a namespace without servers has a token");
    let started = Timestamp::now().as_second();
    namespace.apply(&format!("{SERVERS}---{}", server_pod("x-0")))?;
    let token = wait_for_working_token(&namespace, None)?;
    let expires_at = Claims::parse(token.as_bytes()).context("the token does not expire")?.expires_at;
    let expected = started + SEVEN_DAYS..=Timestamp::now().as_second() + SEVEN_DAYS;
    ensure!(expected.contains(&expires_at.into()), "the token expires at {expires_at}, expected {expected:?}");

    namespace.wait_for_pods("dkron", 4)?;
    namespace.run(&["delete", "statefulset", "dkron"])?;
    namespace.wait_for_pods("dkron", 1)?;
    // The reconcile that restores this Service has seen that only the bare pod is left.
    wait_for_managed(&namespace, "service", "x-leader")?;
    namespace.run(&["delete", "service", "x-leader"])?;
    wait_for_managed(&namespace, "service", "x-leader")?;
    ensure!(namespace.sidecar_token()? == Some(token), "the token changed although a server is left");
    namespace.run(&["delete", "pod", "x-0"])?;
    wait_until("the Secret to be deleted", CONTROLLER_TIMEOUT, || Ok(find_secret()?.is_none().then_some(())))
}

/// Deleting the Secret or the ServiceAccount revokes the token, and a new one takes its place.
pub fn is_revoked_and_replaced_with_its_secret_or_account(cluster: &Cluster) -> Result<()> {
    let mut revoked = Vec::new();
    for (kind, name) in [("secret", TOKEN_SECRET), ("serviceaccount", SERVER_ACCOUNT)] {
        let namespace = new_controller_managed_namespace(cluster, "token-revoked")?;
        namespace.apply(&server_pod("x-0"))?;
        let old = wait_for_working_token(&namespace, None)?;
        namespace.run(&["delete", kind, name, "--wait=false"])?;
        wait_for_working_token(&namespace, Some(&old)).with_context(|| format!("after deleting the {kind}"))?;
        revoked.push((kind, namespace, old));
    }
    // The API server remembers a valid token for ten seconds, so both waits come last and overlap.
    revoked.iter().try_for_each(|(kind, namespace, old)| {
        wait_until(&format!("the deletion of the {kind} to revoke the token"), CONTROLLER_TIMEOUT, || {
            Ok(authenticate(namespace, old)?.is_none().then_some(()))
        })
    })
}

/// A restored Secret has a token that is still valid, but for the original namespace. The controller may delete and
/// recreate a copy of its own Secret, whereas a copy of one that a user has applied must be repaired in place.
pub fn is_replaced_after_a_restore_into_another_namespace(cluster: &Cluster) -> Result<()> {
    let originals =
        [new_controller_managed_namespace(cluster, "token-managed")?, cluster.new_opted_in_namespace("token-applied")?];
    for original in originals {
        original.apply(&server_pod("x-0"))?;
        let token = wait_for_working_token(&original, None)?;
        let mut secret = original.get("secret", TOKEN_SECRET)?;
        secret["metadata"] = json!({"name": TOKEN_SECRET, "labels": secret["metadata"]["labels"]});

        let copy = new_controller_managed_namespace(cluster, "token-restored")?;
        copy.kubectl.run(&["create", "-f=-"], Some(&secret.to_string()))?.ok()?;
        copy.apply(&server_pod("x-0"))?;
        wait_for_working_token(&copy, Some(&token)).with_context(|| format!("in a copy of {}", original.name))?;
        ensure!(original.sidecar_token()? == Some(token), "the restore changed the token of {}", original.name);
    }
    Ok(())
}

/// With `--controller=never` and only the roles of such an installation, the webhook fills the Secret that
/// `dkron-ha manifests --for-namespace` prints.
pub fn is_issued_without_the_controller(shared: &Cluster) -> Result<()> {
    let cluster = DedicatedCluster::start(shared.assets_dir(), "no-controller", 24)?;
    let kubectl = cluster.control_plane.kubectl();
    let mut roles = manifests_objects(&["--controller=never"])?;
    roles.retain(|object| object["kind"] == "ClusterRole" || object["kind"] == "Role");
    kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": roles}).to_string(), &[])?.ok()?;
    let as_webhook = format!("--as={}", user_name(INSTALLATION, INSTALLATION));
    wait_until("the controller's permissions to be gone", CONTROLLER_TIMEOUT, || {
        let answer = kubectl.run(&["auth", "can-i", "list", "serviceaccounts", &as_webhook], None)?;
        Ok(answer.stdout.starts_with("no").then_some(()))
    })?;
    let mut replica = cluster.start_replica("dkron-ha-serve", program::path(), &["--controller=never"])?;
    cluster.add_when_ready(&mut replica)?;

    let name = "billing";
    let namespace = Namespace { name: name.into(), kubectl: kubectl.in_namespace(name)? };
    namespace.run(&["create", "namespace", name])?;
    namespace.apply(&manifests_yaml(&["--for-namespace", name])?)?;
    wait_for_working_token(&namespace, None).with_context(|| replica.process.log_tail())?;
    let log = replica.log()?;
    ensure!(!log.contains("forbidden"), "the webhook lacks a permission: {log}");
    Ok(())
}

/// Waits for a token other than `old`. Fails unless it authenticates as the namespace's `dkron-ha-server`, and has the
/// role of that account.
fn wait_for_working_token(namespace: &Namespace, old: Option<&str>) -> Result<String> {
    let token = wait_until("a new token in the Secret", CONTROLLER_TIMEOUT, || {
        Ok(namespace.sidecar_token()?.filter(|token| Some(token.as_str()) != old))
    })?;
    let user =
        wait_until("the API server to accept the token", CONTROLLER_TIMEOUT, || authenticate(namespace, &token))?;
    ensure!(user == user_name(&namespace.name, SERVER_ACCOUNT), "the token in {} is that of {user}", namespace.name);
    let client = ApiClient::for_user_of(&namespace.kubectl.with_token(&token)?)?;
    let list_pods = ApiRequest::get(format!("/api/v1/namespaces/{}/pods", namespace.name));
    wait_until("the token to allow listing pods", CONTROLLER_TIMEOUT, || {
        Ok(client.call(&list_pods)?.is_success().then_some(()))
    })?;
    Ok(token)
}

/// Returns the token's user, or `None` if the API server refuses the token.
fn authenticate(namespace: &Namespace, token: &str) -> Result<Option<String>> {
    let review = ApiRequest::post("/apis/authentication.k8s.io/v1/selfsubjectreviews".into(), json!({}));
    let response = ApiClient::for_user_of(&namespace.kubectl.with_token(token)?)?.call(&review)?;
    match (response.status, response.body["status"]["userInfo"]["username"].as_str()) {
        (401, _) => Ok(None),
        (201, Some(user)) => Ok(Some(user.to_owned())),
        (status, _) => bail!("asking for the token's user: HTTP {status} {}", response.message()),
    }
}
