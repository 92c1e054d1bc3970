//! Checks what happens to a StatefulSet that already exists when its namespace opts in.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics;
use dkron_ha::common::names::{annotation, env};
use serde_json::Value;

use super::samples::SERVERS;
use crate::cluster::Cluster;
use crate::inspect::{ensure_json_eq, env_value, find_named, is_injected_pod, is_injected_set, is_untouched};
use crate::namespace::Namespace;

/// A StatefulSet that is older than its namespace's opt-in stays uninjected, as do its existing and recreated pods,
/// until `kubectl rollout restart`.
pub fn existing_set_is_injected_only_on_restart(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("opt-in", &[])?;
    namespace.apply(SERVERS)?;
    // With `OrderedReady`, only the first pod is created, because the second waits for it to be ready, and no pod
    // becomes ready in this test cluster.
    let original_pods = namespace.wait_for_pods("dkron", 1)?;
    cluster.create_service_accounts(&namespace.name)?;
    namespace.opt_in()?;

    let (recreated_pods, counts) = cluster.webhook().count_during(|| {
        namespace.run(&["delete", "pod/dkron-0"])?;
        namespace.wait_for_pods("dkron", 1)
    })?;
    let recreated = &recreated_pods[0];
    ensure!(recreated["metadata"]["uid"] != original_pods[0]["metadata"]["uid"], "the pod was not recreated");
    ensure!(is_untouched(recreated), "dkron-ha modified the recreated pod: {recreated}");
    let code = diagnostics::STATEFUL_SET_NOT_INJECTED.to_string();
    let skipped_pods = counts.matching(&[("kind", "Pod"), ("outcome", "skipped"), ("code", &code)]);
    ensure!(skipped_pods > 0, "the webhook did not skip the pod with {code}: {counts}");

    // Applying the manifest with a new replica count sends the StatefulSet to the webhook. The webhook must not inject
    // it then, because that would start a rollout.
    namespace.apply(&SERVERS.replace("replicas: 3", "replicas: 2"))?;
    namespace.run(&["scale", "statefulset/dkron", "--replicas=3"])?;
    let before = namespace.wait_for_observed_set("dkron")?;
    ensure!(
        is_untouched(&before) && namespace.count_revisions(&before)? == 1,
        "scaling modified the StatefulSet: {before}"
    );

    let restart = namespace.run(&["rollout", "restart", "statefulset/dkron"])?;
    let warning = format!("Warning: {}: ", diagnostics::ORDERED_READY_KEPT);
    ensure!(restart.stderr.contains(&warning), "expected {warning:?}: {restart}");
    ensure_injected_after_restart(&namespace, &before)
}

/// Fails unless the StatefulSet and its next pod are injected, and the immutable fields are the same as in `before`.
fn ensure_injected_after_restart(namespace: &Namespace, before: &Value) -> Result<()> {
    let after = namespace.wait_for_observed_set("dkron")?;
    ensure!(is_injected_set(&after), "the StatefulSet is not injected: {after}");
    for field in ["podManagementPolicy", "serviceName"] {
        ensure_json_eq(field, &after["spec"][field], before["spec"][field].clone())?;
    }
    let annotations = &after["spec"]["template"]["metadata"]["annotations"];
    ensure_json_eq("the template's initial cluster size", &annotations[annotation::INITIAL_CLUSTER_SIZE], "3")?;

    // The rollout waits for the old pod to be ready, which never happens here, so delete that pod by hand.
    namespace.run(&["delete", "pod/dkron-0"])?;
    let pod = &namespace.wait_for_pods("dkron", 1)?[0];
    ensure!(is_injected_pod(pod), "the pod is not injected: {pod}");
    let container = find_named(&pod["spec"]["containers"], "dkron");
    ensure_json_eq("the pod's initial cluster size", env_value(container, env::INITIAL_CLUSTER_SIZE), "3")
}
