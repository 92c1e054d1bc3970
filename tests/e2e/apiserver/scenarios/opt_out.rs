//! Checks what happens to an injected StatefulSet when its namespace loses the injection label.

use anyhow::{Result, ensure};
use dkron_ha::common::names::label::INJECT;
use serde_json::json;
use test_support::wait::wait_until;

use super::samples::{SERVERS, servers_of_0_8_0, servers_with_name};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{is_injected_pod, is_injected_set, is_untouched};

/// Without the namespace's label, the next pods of a StatefulSet are as their template says.
pub fn next_pods_are_plain(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("opt-out")?;
    namespace.apply(SERVERS)?;
    ensure!(namespace.wait_for_pods("dkron", 3)?.iter().all(is_injected_pod), "a pod is not injected");
    namespace.opt_out()?;
    namespace.run(&["delete", "pods", "--selector=app=dkron"])?;
    for pod in namespace.wait_for_pods("dkron", 3)? {
        ensure!(is_untouched(&pod), "the pod is still injected: {pod}");
    }
    Ok(())
}

/// After its namespace opts out, a StatefulSet that 0.8.0 has injected stays so through a restart, and its new pods are injected too,
/// until its template gets the opt-out label `dkron-ha.io/inject: "false"`. A new StatefulSet in the namespace is not
/// sent to the webhook.
pub fn template_of_an_earlier_release_stays_injected(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("opt-out")?;
    namespace.apply(&servers_of_0_8_0()?)?;
    namespace.wait_for_pods("dkron", 3)?;
    namespace.opt_out()?;

    wait_until("a warning that names uninject", CONTROLLER_TIMEOUT, || {
        let update = namespace.run(&["set", "env", "statefulset/dkron", "TZ=UTC", "--dry-run=server"])?;
        Ok((update.stderr.contains("DKHA-129") && update.stderr.contains("dkron-ha uninject")).then_some(()))
    })?;

    let (_, counts) = cluster.webhook().count_during(|| namespace.run(&["rollout", "restart", "statefulset/dkron"]))?;
    let set_updates = counts.matching(&[("kind", "StatefulSet"), ("operation", "UPDATE")]);
    ensure!(set_updates > 0, "the restart did not reach the webhook: {counts}");
    let set = namespace.wait_for_observed_set("dkron")?;
    ensure!(is_injected_set(&set), "the StatefulSet is no longer injected: {set}");
    ensure!(namespace.count_revisions(&set)? == 2, "expected 2 revisions: {set}");

    let ((), counts) = cluster.webhook().count_during(|| {
        // Delete the pods by hand, because the rollout is stuck: it has replaced one pod and waits for it to be ready,
        // which never happens in this test cluster.
        namespace.run(&["delete", "pods", "--selector=app=dkron"])?;
        namespace.run(&["scale", "statefulset/dkron", "--replicas=4"])?;
        for pod in namespace.wait_for_pods("dkron", 4)? {
            ensure!(is_injected_pod(&pod), "the pod is not injected: {pod}");
            let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
            ensure!(*revision == set["status"]["updateRevision"], "the pod has the old revision: {pod}");
        }
        Ok(())
    })?;
    ensure!(
        counts.matching(&[("kind", "Pod"), ("outcome", "patched")]) >= 4,
        "expected at least 4 patched pods: {counts}"
    );

    let (_, counts) = cluster.webhook().count_during(|| {
        namespace.apply(&servers_with_name("fresh"))?;
        namespace.wait_for_pods("fresh", 1)
    })?;
    ensure!(counts.total() == 0, "a new StatefulSet caused admission requests: {counts}");
    ensure!(is_untouched(&namespace.get("statefulset", "fresh")?), "dkron-ha modified a new StatefulSet");

    let opt_out_patch = json!({"spec": {"template": {"metadata": {"labels": {(INJECT): "false"}}}}}).to_string();
    let ((), counts) = cluster.webhook().count_during(|| {
        namespace.run(&["patch", "statefulset/dkron", "-p", &opt_out_patch])?;
        namespace.run(&["delete", "pods", "--selector=app=dkron"])?;
        for pod in namespace.wait_for_pods("dkron", 4)? {
            ensure!(!is_injected_pod(&pod), "the pod is injected despite the opt-out label: {pod}");
        }
        Ok(())
    })?;
    ensure!(counts.total() == 0, "an opted-out StatefulSet caused admission requests: {counts}");
    Ok(())
}
