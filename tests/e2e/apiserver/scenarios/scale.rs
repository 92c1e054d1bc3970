//! Checks that scaling an injected StatefulSet causes no rollout. Each new pod gets the number of replicas as its
//! initial cluster size.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::env;
use serde_json::Value;

use super::samples::SERVERS;
use crate::cluster::Cluster;
use crate::counts::AdmissionCounts;
use crate::inspect::{ensure_json_eq, env_value, find_named, is_injected_pod};
use crate::namespace::Namespace;

/// `kubectl scale` uses the `scale` subresource, which is never sent to the webhook. The webhook receives only the pods
/// that the scaling creates.
pub fn kubectl_scale_sends_only_new_pods_to_the_webhook(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("scale")?;
    let template = create_set(&namespace)?;
    for (replicas, new_pods) in [(5, 2), (0, 0), (3, 3)] {
        let ((), counts) = cluster.webhook().count_during(|| {
            namespace.run(&["scale", "statefulset/dkron", &format!("--replicas={replicas}")])?;
            ensure_scaled_without_rollout(&namespace, replicas, &template)
        })?;
        ensure!(
            counts.matching(&[("kind", "StatefulSet")]) == 0,
            "scaling to {replicas} sent the StatefulSet to the webhook: {counts}"
        );
        ensure!(
            counts.matching(&[("kind", "Pod"), ("outcome", "patched")]) == new_pods,
            "scaling to {replicas} should have patched {new_pods} pods: {counts}"
        );
    }
    Ok(())
}

/// Changing `replicas` with `kubectl apply` or `kubectl edit` sends the StatefulSet to the webhook, which leaves the
/// pod template as it is.
pub fn changing_replicas_keeps_the_template(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("scale")?;
    let template = create_set(&namespace)?;
    let has_set_update =
        |counts: &AdmissionCounts| counts.matching(&[("kind", "StatefulSet"), ("operation", "UPDATE")]) > 0;

    let five_servers = SERVERS.replace("replicas: 3", "replicas: 5");
    let (_, counts) = cluster.webhook().count_during(|| namespace.apply(&five_servers))?;
    ensure!(has_set_update(&counts), "kubectl apply did not reach the webhook: {counts}");
    ensure_scaled_without_rollout(&namespace, 5, &template)?;

    let editor = "sed -i 's/replicas: 5/replicas: 1/'";
    let (edited, counts) =
        cluster.webhook().count_during(|| namespace.kubectl.edit("statefulset/dkron", editor)?.ok())?;
    ensure!(edited.stdout == "statefulset.apps/dkron edited\n", "unexpected output: {edited}");
    ensure!(has_set_update(&counts), "kubectl edit did not reach the webhook: {counts}");
    ensure_scaled_without_rollout(&namespace, 1, &template)?;

    // Scale to zero and back, as users do with a cluster that is not needed overnight.
    namespace.apply(&SERVERS.replace("replicas: 3", "replicas: 0"))?;
    ensure_scaled_without_rollout(&namespace, 0, &template)?;
    namespace.apply(SERVERS)?;
    ensure_scaled_without_rollout(&namespace, 3, &template)
}

/// Applies [`SERVERS`] and waits for its pods. Returns the pod template as JSON.
fn create_set(namespace: &Namespace) -> Result<String> {
    namespace.apply(SERVERS)?;
    wait_for_injected_pods(namespace, 3)?;
    template_json(&namespace.wait_for_observed_set("dkron")?)
}

/// Waits for `replicas` pods, and fails unless the StatefulSet still has its original template and only one revision.
fn ensure_scaled_without_rollout(namespace: &Namespace, replicas: usize, original_template: &str) -> Result<()> {
    wait_for_injected_pods(namespace, replicas)?;
    let set = namespace.wait_for_observed_set("dkron")?;
    ensure_json_eq("spec.replicas", &set["spec"]["replicas"], replicas)?;
    let template = template_json(&set)?;
    ensure!(template == original_template, "the template changed from {original_template} to {template}");
    ensure!(namespace.count_revisions(&set)? == 1, "the StatefulSet has a second revision: {set}");
    Ok(())
}

fn template_json(set: &Value) -> Result<String> {
    serde_json::to_string(&set["spec"]["template"]).context("serializing the template")
}

/// Waits for `count` pods, and fails unless each is injected with the replicas at its creation as its size.
fn wait_for_injected_pods(namespace: &Namespace, count: usize) -> Result<()> {
    for (ordinal, pod) in namespace.wait_for_pods("dkron", count)?.iter().enumerate() {
        ensure!(is_injected_pod(pod), "the pod is not injected: {pod}");
        let container = find_named(&pod["spec"]["containers"], "dkron");
        let size = if ordinal < 3 { "3" } else { "5" };
        ensure_json_eq("the initial cluster size", env_value(container, env::INITIAL_CLUSTER_SIZE), size)?;
    }
    Ok(())
}
