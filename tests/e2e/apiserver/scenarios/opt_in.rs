//! Checks what happens to a StatefulSet that already exists when its namespace opts in.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics;
use dkron_ha::common::names::{annotation, env};
use serde_json::Value;

use super::samples::SERVERS;
use crate::cluster::Cluster;
use crate::look::{is_injected, is_stamped, is_untouched, named, same, variable};
use crate::namespace::Namespace;

/// The StatefulSet and its pods, including recreated ones, stay uninjected until `kubectl rollout restart`.
pub fn existing_set_is_injected_only_on_restart(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.namespace("opt-in", &[])?;
    namespace.apply(SERVERS)?;
    // With `OrderedReady`, only the first pod is created, because it never becomes ready.
    let original_pods = namespace.pods("dkron", 1)?;
    cluster.create_accounts(&namespace.name)?;
    namespace.opt_in()?;

    let (recreated_pods, counts) = cluster.webhook().counting(|| {
        namespace.run(&["delete", "pod/dkron-0"])?;
        namespace.pods("dkron", 1)
    })?;
    let recreated = &recreated_pods[0];
    ensure!(recreated["metadata"]["uid"] != original_pods[0]["metadata"]["uid"], "the pod was not recreated");
    ensure!(is_untouched(recreated), "dkron-ha modified the recreated pod: {recreated}");
    let code = diagnostics::SET_NOT_STAMPED.to_string();
    let skipped_pods = counts.with(&[("kind", "Pod"), ("outcome", "skipped"), ("code", &code)]);
    ensure!(skipped_pods > 0, "the webhook did not skip the pod with {code}: {counts}");

    // A new replica count in the manifest reaches the webhook, but must not cause an injection, and with it a rollout.
    namespace.apply(&SERVERS.replace("replicas: 3", "replicas: 2"))?;
    namespace.run(&["scale", "statefulset/dkron", "--replicas=3"])?;
    let before = namespace.observed_set("dkron")?;
    ensure!(is_untouched(&before) && namespace.revisions(&before)? == 1, "scaling modified the StatefulSet: {before}");

    let restart = namespace.run(&["rollout", "restart", "statefulset/dkron"])?;
    let warning = format!("Warning: {}: ", diagnostics::ORDERED_READY_KEPT);
    ensure!(restart.stderr.contains(&warning), "expected {warning:?}: {restart}");
    ensure_injected_after_restart(&namespace, &before)
}

/// Fails unless the StatefulSet and its next pod are injected, and the immutable fields are the same as in `before`.
fn ensure_injected_after_restart(namespace: &Namespace, before: &Value) -> Result<()> {
    let after = namespace.observed_set("dkron")?;
    ensure!(is_stamped(&after), "the StatefulSet is not injected: {after}");
    for field in ["podManagementPolicy", "serviceName"] {
        same(field, &after["spec"][field], before["spec"][field].clone())?;
    }
    let annotations = &after["spec"]["template"]["metadata"]["annotations"];
    same("the template's initial cluster size", &annotations[annotation::INITIAL_CLUSTER_SIZE], "3")?;

    // The rollout waits for the old pod to be ready, which never happens here, so delete that pod by hand.
    namespace.run(&["delete", "pod/dkron-0"])?;
    let pod = &namespace.pods("dkron", 1)?[0];
    ensure!(is_injected(pod), "the pod is not injected: {pod}");
    let container = named(&pod["spec"]["containers"], "dkron");
    same("the pod's initial cluster size", variable(container, env::INITIAL_CLUSTER_SIZE), "3")
}
