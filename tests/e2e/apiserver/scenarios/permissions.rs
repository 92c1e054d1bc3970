//! Checks what the service accounts of dkron-ha may do, according to the API server's RBAC and admission policies.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{AGENT_ACCOUNT, INSTALLATION, SERVER_ACCOUNT};
use dkron_ha::common::names::{annotation, injected, label, path};
use test_support::kubernetes::command::Output;
use test_support::wait::wait_until;

use super::samples::{SERVERS, server_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::find_named;
use crate::namespace::Namespace;

/// A resource, and the space-separated verbs that are allowed on it.
pub type Rule = (&'static str, &'static str);

type VerbsByResource = BTreeMap<String, BTreeSet<String>>;

/// The permissions on Leases with which the webhook's replicas elect the one that runs the controller. They apply only
/// in the webhook's own namespace.
pub const LEASE_RULE: Rule = ("leases.coordination.k8s.io", "create get update");

/// Each ServiceAccount has exactly the documented permissions, both in its own namespace and in another one.
pub fn service_accounts_have_only_the_documented_permissions(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("permissions")?;

    let server = user_name(&namespace.name, SERVER_ACCOUNT);
    let server_rules = [
        ("pods", "get list watch patch"),
        ("statefulsets.apps", "get list watch"),
        ("secrets", "get update"),
        ("configmaps", "get create patch"),
        ("leases.coordination.k8s.io", "get create patch"),
        ("events.events.k8s.io", "create patch"),
    ];
    ensure_permissions(cluster, &server, &namespace.name, &server_rules)?;
    ensure_permissions(cluster, &server, "default", &[])?;

    let agent = user_name(&namespace.name, AGENT_ACCOUNT);
    ensure_permissions(cluster, &agent, &namespace.name, &[("pods", "list")])?;
    ensure_permissions(cluster, &agent, "default", &[])?;

    let webhook = user_name(INSTALLATION, INSTALLATION);
    let cluster_rules = webhook_cluster_rules("get list watch");
    let own_namespace_rules = [&cluster_rules[..], &[LEASE_RULE]].concat();
    ensure_permissions(cluster, &webhook, "default", &cluster_rules)?;
    ensure_permissions(cluster, &webhook, INSTALLATION, &own_namespace_rules)
}

/// The permissions that the webhook and the controller have in every namespace. The verbs for the webhook configuration
/// are a parameter, because `patch` is granted only in installations that use the built-in CA.
pub fn webhook_cluster_rules(webhook_config_verbs: &'static str) -> [Rule; 13] {
    let manage = "list watch create patch delete";
    [
        ("statefulsets.apps", "list watch"),
        ("mutatingwebhookconfigurations.admissionregistration.k8s.io", webhook_config_verbs),
        ("namespaces", "list watch"),
        ("pods", "list watch delete"),
        ("statefulsets.apps/status", "patch"),
        ("serviceaccounts", manage),
        ("services", manage),
        ("poddisruptionbudgets.policy", manage),
        ("rolebindings.rbac.authorization.k8s.io", manage),
        ("roles.rbac.authorization.k8s.io", "list"),
        ("clusterroles.rbac.authorization.k8s.io", "bind list"),
        ("secrets", "create"),
        ("events.events.k8s.io", "create patch"),
    ]
}

/// Fails unless `user` has exactly the `expected` permissions in `namespace`.
pub fn ensure_permissions(cluster: &Cluster, user: &str, namespace: &str, expected: &[Rule]) -> Result<()> {
    let as_user = format!("--as={user}");
    let listing = cluster.kubectl().run(&["auth", "can-i", "--list", "-n", namespace, &as_user], None)?.ok()?;
    let actual = parse_permissions(&listing);
    let expected: VerbsByResource =
        expected.iter().map(|(resource, verbs)| (resource.to_string(), parse_verbs(verbs))).collect();
    ensure!(actual == expected, "in namespace {namespace}, {user} has permissions {actual:?}, expected {expected:?}");
    Ok(())
}

/// RBAC lets the servers' ServiceAccount patch pods, but an admission policy limits it to the leader label and the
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
    let error = patch_pod_as(&namespace, AGENT_ACCOUNT, &set_leader_label, &[])?.expect_failure()?;
    ensure!(error.contains("Forbidden"), "the agent's patch failed, but not for lack of permission: {error}");
    // The admission policy that limits the sidecar's pod patches does not restrict other users.
    namespace.run(&["label", "--overwrite", "pod/x-0", "app=other"])?;
    Ok(())
}

/// Jobs run in the dkron container. In the stored pod, that container must have no access to the sidecar's token, and
/// must be unable to write `desired.json`, in which the sidecar passes the StatefulSet's state to the wrapper.
pub fn dkron_container_has_no_token_and_cannot_write_the_shared_volume(cluster: &Cluster) -> Result<()> {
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
        ensure!(find_named(mounts, injected::TOKEN_VOLUME).is_null(), "{name}: dkron mounts the token: {mounts}");

        let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        let token_volumes = volumes.filter(|volume| volume["projected"].to_string().contains("serviceAccountToken"));
        for volume in token_volumes {
            ensure!(volume["name"] == injected::TOKEN_VOLUME, "{name}: unexpected token volume: {volume}");
        }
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
fn parse_permissions(listing: &Output) -> VerbsByResource {
    let mut permissions = VerbsByResource::new();
    for line in listing.stdout.lines().skip(1).filter(|line| !line.starts_with(' ')) {
        let Some((resource, other_columns)) = line.split_once(' ') else { continue };
        if !resource.starts_with("self") {
            let verbs = other_columns.rsplit('[').next().unwrap_or_default();
            permissions.entry(resource.to_owned()).or_default().extend(parse_verbs(verbs.trim_end_matches(']')));
        }
    }
    permissions
}

fn parse_verbs(verbs: &str) -> BTreeSet<String> {
    verbs.split_whitespace().map(str::to_owned).collect()
}
