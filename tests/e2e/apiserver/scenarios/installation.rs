//! Checks that the output of `dkron-ha manifests` is accepted by a real API server, and shows no drift once stored.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Map, Value};

use super::rendered::manifests_yaml;
use crate::cluster::Cluster;

/// The lines of output in which `kubectl apply` may report an object as changed, although the same manifests were
/// applied before.
const EXPECTED_CHANGES: [&str; 2] = [
    // kubectl always reports a PodDisruptionBudget as changed, because its selector is replaced instead of merged.
    "poddisruptionbudget.policy/dkron-ha configured",
    // The suite has pointed the stored webhook configuration at a local process instead of the Service.
    "mutatingwebhookconfiguration.admissionregistration.k8s.io/dkron-ha configured",
];

/// The metadata fields that the API server sets on each object.
const SERVER_SET_FIELDS: [&str; 4] = ["uid", "resourceVersion", "generation", "creationTimestamp"];

/// Applying the manifests a second time reports every object as unchanged, apart from [`EXPECTED_CHANGES`]. The webhook
/// configuration, which is one of those exceptions, is unchanged too if it is applied with the address of the suite's
/// local webhook process.
pub fn reapplying_the_manifests_changes_nothing(cluster: &Cluster) -> Result<()> {
    let installation = cluster.installation();
    let dry_run = cluster.kubectl().apply(&installation.rendered, &["--dry-run=server"])?.ok()?;
    let mut reported_objects = 0;
    for line in dry_run.stdout.lines().filter_map(|line| line.strip_suffix(" (server dry run)")) {
        let is_expected = line.ends_with(" unchanged") || EXPECTED_CHANGES.contains(&line);
        ensure!(is_expected, "unexpected change {line:?} in {dry_run}");
        reported_objects += 1;
    }
    let object_count = installation.objects.len();
    ensure!(
        reported_objects == object_count && reported_objects > 0,
        "kubectl reported {reported_objects} of {object_count} objects: {dry_run}"
    );

    let webhook_config = installation.webhook_config_for_port(cluster.webhook().port())?.to_string();
    let applied = cluster.kubectl().apply(&webhook_config, &[])?.ok()?;
    ensure!(applied.stdout.ends_with(" unchanged\n"), "the webhook configuration changed: {applied}");
    let diff = cluster.kubectl().run(&["diff", "-f=-"], Some(&webhook_config))?.ok()?;
    ensure!(diff.stdout.is_empty(), "expected an empty diff: {diff}");
    Ok(())
}

/// The rendered webhook configuration leaves no field for the API server to default, so a tool that compares it with
/// the stored one sees no difference.
pub fn stored_webhook_config_equals_the_rendered_one(cluster: &Cluster) -> Result<()> {
    let rendered = cluster.installation().webhook_config_for_port(cluster.webhook().port())?;
    let mut stored = cluster.kubectl().get_json("mutatingwebhookconfiguration", "", "dkron-ha")?;
    let metadata = stored["metadata"].as_object_mut().context("the webhook configuration has no metadata")?;
    metadata.retain(|field, _| !SERVER_SET_FIELDS.contains(&field.as_str()));
    let annotations = metadata.remove("annotations").unwrap_or_default();
    let keys: Vec<_> = annotations.as_object().map(Map::keys).into_iter().flatten().collect();
    ensure!(keys == ["kubectl.kubernetes.io/last-applied-configuration"], "unexpected annotations: {keys:?}");
    ensure!(stored == rendered, "the webhook configurations differ; stored:\n{stored}\nrendered:\n{rendered}");
    Ok(())
}

/// Applying the output of `dkron-ha manifests --for-namespace` a second time reports every object as unchanged.
pub fn reapplying_namespace_objects_changes_nothing(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("accounts")?;
    let applied = namespace.apply(&manifests_yaml(&["--for-namespace", &namespace.name])?)?;
    ensure!(
        applied.stdout.lines().count() == 7 && applied.stdout.lines().all(|line| line.ends_with(" unchanged")),
        "expected 7 unchanged objects: {applied}"
    );
    let bindings: Vec<Value> = namespace.kubectl.list_json("rolebindings", &namespace.name)?;
    ensure!(bindings.len() == 3, "expected 3 RoleBindings: {bindings:?}");
    Ok(())
}

/// The webhook's namespace enforces the Pod Security Standard `restricted`, and the webhook's pod meets it.
pub fn webhook_pod_meets_the_restricted_standard(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl().in_namespace(INSTALLATION)?;
    let mut pod = cluster.installation().webhook_pod()?;
    kubectl.apply(&pod.to_string(), &["--dry-run=server"])?.ok()?;
    pod["spec"]["securityContext"]["runAsNonRoot"] = false.into();
    let error = kubectl.apply(&pod.to_string(), &["--dry-run=server"])?.expect_failure()?;
    ensure!(error.contains("violates PodSecurity \"restricted"), "the pod was rejected for another reason: {error}");
    Ok(())
}
