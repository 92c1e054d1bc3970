//! Checks what the service accounts of dkron-ha may do, according to the API server's RBAC and admission policies.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::{
    AGENT_ACCOUNT, BOUND_ROLES, INSTALLATION, JOB_BACKUP_SECRET, MISSED_RUNS_CONFIG_MAP, SCHEDULER_LEASE,
    SERVER_ACCOUNT, TOKEN_SECRET,
};
use dkron_ha::common::names::{annotation, injected, label, path};
use test_support::kubernetes::api::ApiRequest;
use test_support::kubernetes::command::Output;
use test_support::wait::wait_until;

use super::rights::{Verdict, client_of, dry_run};
use super::samples::{SERVERS, server_pod};
use super::stateful_set::ensure_only_sidecar_has_our_token;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::find_named;
use crate::namespace::Namespace;

/// The verbs that are allowed on a resource.
#[derive(Clone, Copy)]
pub struct Rule {
    resource: &'static str,
    /// Separated by spaces.
    verbs: &'static str,
    /// The only objects to which the rule applies, or none if it applies to all.
    names: &'static [&'static str],
}

pub const fn on_all(resource: &'static str, verbs: &'static str) -> Rule {
    Rule { resource, verbs, names: &[] }
}

pub const fn on_named(resource: &'static str, names: &'static [&'static str], verbs: &'static str) -> Rule {
    Rule { resource, verbs, names }
}

/// The permissions on Leases with which the webhook's replicas elect the one that runs the controller. They apply only
/// in the webhook's own namespace.
pub const LEASE_RULES: [Rule; 2] = [
    on_all("leases.coordination.k8s.io", "create"),
    on_named("leases.coordination.k8s.io", &[INSTALLATION], "get update"),
];

/// Each ServiceAccount has exactly the documented permissions, both in its own namespace and in another one.
pub fn service_accounts_have_only_the_documented_permissions(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("permissions")?;

    let server = user_name(&namespace.name, SERVER_ACCOUNT);
    let server_rules = [
        on_all("pods", "get list watch patch"),
        on_all("pods/status", "patch"),
        on_all("statefulsets.apps", "get list watch"),
        on_all("endpointslices.discovery.k8s.io", "list"),
        on_named("secrets", &[JOB_BACKUP_SECRET], "get update"),
        on_named("configmaps", &[MISSED_RUNS_CONFIG_MAP], "get create patch"),
        on_named("leases.coordination.k8s.io", &[SCHEDULER_LEASE], "get create patch"),
        on_all("events.events.k8s.io", "create patch"),
    ];
    ensure_permissions(cluster, &server, &namespace.name, &server_rules)?;
    ensure_permissions(cluster, &server, "default", &[])?;

    let agent = user_name(&namespace.name, AGENT_ACCOUNT);
    ensure_permissions(cluster, &agent, &namespace.name, &[on_all("pods", "list")])?;
    ensure_permissions(cluster, &agent, "default", &[])?;

    let webhook = user_name(INSTALLATION, INSTALLATION);
    let cluster_rules = webhook_cluster_rules("get list watch");
    let own_namespace_rules = [&cluster_rules[..], &LEASE_RULES].concat();
    ensure_permissions(cluster, &webhook, "default", &cluster_rules)?;
    ensure_permissions(cluster, &webhook, INSTALLATION, &own_namespace_rules)
}

/// The permissions that the webhook and the controller have in every namespace. The verbs for the webhook configuration
/// are a parameter, because `patch` is granted only in installations that use the built-in CA.
pub fn webhook_cluster_rules(webhook_config_verbs: &'static str) -> [Rule; 16] {
    let manage = "list watch create patch delete";
    [
        on_all("statefulsets.apps", "list watch"),
        on_named("mutatingwebhookconfigurations.admissionregistration.k8s.io", &[INSTALLATION], webhook_config_verbs),
        on_all("namespaces", "list watch"),
        on_all("pods", "list watch delete"),
        on_all("statefulsets.apps/status", "patch"),
        on_all("serviceaccounts", manage),
        on_named("serviceaccounts", &[SERVER_ACCOUNT], "list watch"),
        on_named("serviceaccounts/token", &[SERVER_ACCOUNT], "create"),
        on_all("services", manage),
        on_all("poddisruptionbudgets.policy", manage),
        on_all("rolebindings.rbac.authorization.k8s.io", manage),
        on_named("clusterroles.rbac.authorization.k8s.io", &BOUND_ROLES, "bind"),
        on_all("secrets", "create"),
        on_named("leases.coordination.k8s.io", &[SCHEDULER_LEASE], "list patch"),
        on_named("secrets", &[TOKEN_SECRET], "list watch patch delete"),
        on_all("events.events.k8s.io", "create patch"),
    ]
}

/// Fails unless `user` has exactly the `expected` permissions in `namespace`.
pub fn ensure_permissions(cluster: &Cluster, user: &str, namespace: &str, expected: &[Rule]) -> Result<()> {
    let as_user = format!("--as={user}");
    let listing = cluster.kubectl().run(&["auth", "can-i", "--list", "-n", namespace, &as_user], None)?.ok()?;
    let actual = parse_permissions(&listing);
    let expected: BTreeSet<_> =
        expected.iter().flat_map(|rule| expand(rule.resource, rule.names, rule.verbs)).collect();
    let excess: Vec<_> = actual.difference(&expected).collect();
    let missing: Vec<_> = expected.difference(&actual).collect();
    ensure!(actual == expected, "in namespace {namespace}, {user} may also {excess:?}, and may not {missing:?}");
    Ok(())
}

/// RBAC lets the sidecars' ServiceAccount patch pods, but an admission policy limits it to the leader label and the
/// `dkron-ha.io/formed` annotation. The agents' ServiceAccount cannot patch pods at all.
pub fn sidecar_may_change_only_its_label_and_annotation(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("permissions")?;
    namespace.apply(&server_pod("x-0"))?;
    let change_app_label = metadata_patch("labels", "app", "\"other\"");
    wait_until("the admission policy to take effect", CONTROLLER_TIMEOUT, || {
        let dry_run = patch_pod_as(&namespace, SERVER_ACCOUNT, &change_app_label, &["--dry-run=server"])?;
        Ok((!dry_run.status.success()).then_some(()))
    })?;

    let allowed_patches = [
        metadata_patch("labels", label::LEADER, "\"true\""),
        metadata_patch("labels", label::LEADER, "\"false\""),
        metadata_patch("annotations", annotation::FORMED, "\"2\""),
        metadata_patch("labels", label::LEADER, "null"),
        metadata_patch("annotations", annotation::FORMED, "null"),
    ];
    for patch in allowed_patches {
        patch_pod_as(&namespace, SERVER_ACCOUNT, &patch, &[])?.ok()?;
    }
    let denied_patches = [
        change_app_label,
        metadata_patch("labels", label::INJECTED, "null"),
        metadata_patch("labels", label::SERVER_OF, "\"other\""),
        metadata_patch("annotations", annotation::STATUS, "\"{}\""),
        metadata_patch("annotations", "example.com/note", "\"x\""),
        r#"{"metadata":{"finalizers":["example.com/stay"]}}"#.to_owned(),
        r#"{"spec":{"containers":[{"name":"dkron","image":"registry.example/evil:1"}]}}"#.to_owned(),
        r#"{"spec":{"activeDeadlineSeconds":1}}"#.to_owned(),
    ];
    for patch in denied_patches {
        let error = patch_pod_as(&namespace, SERVER_ACCOUNT, &patch, &[])?.expect_failure()?;
        ensure!(
            error.contains("ValidatingAdmissionPolicy 'dkron-ha-server'"),
            "the patch {patch} failed, but not because of the admission policy: {error}"
        );
    }
    let set_leader_label = metadata_patch("labels", label::LEADER, "\"true\"");
    let patch_status = |patch: &str| {
        let path = format!("/api/v1/namespaces/{}/pods/x-0/status", namespace.name);
        dry_run(
            &client_of(cluster.kubectl(), &namespace.name, SERVER_ACCOUNT)?,
            &ApiRequest::merge_patch(path, serde_json::from_str(patch)?),
        )
    };
    ensure!(patch_status(&set_leader_label)? == Verdict::Allowed, "the label cannot be set through the status");
    for patch in [r#"{"status":{"phase":"Failed"}}"#, r#"{"metadata":{"labels":{"app":"other"}}}"#] {
        ensure!(patch_status(patch)? != Verdict::Allowed, "the patch {patch} of the status is allowed");
    }
    let error = patch_pod_as(&namespace, AGENT_ACCOUNT, &set_leader_label, &[])?.expect_failure()?;
    ensure!(error.contains("Forbidden"), "the agent's patch failed, but not for lack of permission: {error}");
    // The admission policy that limits the sidecar's pod patches does not restrict other users.
    namespace.run(&["label", "--overwrite", "pod/x-0", "app=other"])?;
    Ok(())
}

/// Jobs run in the dkron container. In the stored pod, that container must have no access to the sidecar's token, and
/// must be unable to write `desired.json`, in which the sidecar passes the StatefulSet's state to the wrapper.
pub fn dkron_container_lacks_the_sidecars_token_and_cannot_write_its_volume(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("permissions")?;
    namespace.apply(&format!("{SERVERS}---{}", server_pod("x-0")))?;
    let mut pods = namespace.wait_for_pods("dkron", 4)?;
    pods.sort_by_key(|pod| pod["metadata"]["name"].to_string());
    for pod in &pods {
        let name = &pod["metadata"]["name"];
        let dkron = find_named(&pod["spec"]["containers"], "dkron");
        let mounts = &dkron["volumeMounts"];
        ensure!(
            find_named(mounts, injected::SHARED_VOLUME)["readOnly"] == true,
            "{name}: dkron can write desired.json: {mounts}"
        );
        ensure_only_sidecar_has_our_token(pod).with_context(|| pod.to_string())?;

        // The dkron container must not be privileged, or it could reach the sidecar's token and write to the volume
        // that it shares with the sidecar, whatever its mounts allow.
        ensure!(dkron["securityContext"]["privileged"] != true, "{name}: dkron is privileged: {dkron}");

        let sidecar = find_named(&pod["spec"]["initContainers"], injected::SIDECAR_CONTAINER);
        let shared_mount = find_named(&sidecar["volumeMounts"], injected::SHARED_VOLUME);
        ensure!(
            shared_mount["mountPath"] == path::SHARED_DIR && shared_mount["readOnly"] != true,
            "{name}: the sidecar cannot write the shared volume: {sidecar}"
        );
    }
    Ok(())
}

/// Builds a patch that sets one key in `metadata.<field>`.
fn metadata_patch(field: &str, key: &str, json_value: &str) -> String {
    format!(r#"{{"metadata":{{"{field}":{{"{key}":{json_value}}}}}}}"#)
}

/// Patches the pod `x-0` while impersonating a ServiceAccount of its namespace.
fn patch_pod_as(namespace: &Namespace, account: &str, patch: &str, flags: &[&str]) -> Result<Output> {
    let as_user = format!("--as={}", user_name(&namespace.name, account));
    namespace.kubectl.run(&[&["patch", "pod/x-0", "-p", patch, &as_user], flags].concat(), None)
}

/// The user name under which the API server knows a ServiceAccount.
pub fn user_name(namespace: &str, account: &str) -> String {
    format!("system:serviceaccount:{namespace}:{account}")
}

/// Parses the table that `kubectl auth can-i --list` prints. Omits the permissions that every ServiceAccount has: the
/// `selfsubject*` reviews, and non-resource URLs such as `/version`, whose rows start with a space.
fn parse_permissions(listing: &Output) -> BTreeSet<String> {
    let rows = listing.stdout.lines().skip(1).filter(|row| !row.starts_with(' ') && !row.starts_with("self"));
    rows.flat_map(|row| {
        let columns: Vec<_> = row.split('[').map(|column| column.trim_end_matches([' ', ']'])).collect();
        let [resource, _urls, names, verbs] = columns[..] else { return vec![row.to_owned()] };
        expand(resource, &names.split_whitespace().collect::<Vec<_>>(), verbs)
    })
    .collect()
}

/// Lists the single permissions of a rule, such as `list pods` or `get secrets named dkron-ha-jobs`.
fn expand(resource: &str, names: &[&str], verbs: &str) -> Vec<String> {
    let mut objects: Vec<_> = names.iter().map(|name| format!("{resource} named {name}")).collect();
    if objects.is_empty() {
        objects.push(resource.to_owned());
    }
    verbs.split_whitespace().flat_map(|verb| objects.iter().map(move |object| format!("{verb} {object}"))).collect()
}
