//! Checks the requests that the API server filters out and never sends to the webhook. dkron-ha can neither delay nor
//! change those.

use anyhow::{Result, ensure};
use dkron_ha::common::names::label::{INJECT, INJECTION, INJECTION_ENABLED};
use dkron_ha::common::names::{EXCLUDED_NAMESPACES, annotation};
use serde_json::Value;

use super::samples::{SERVERS, WEB_SET, agent_deployment, server_pod, web_pod};
use crate::cluster::Cluster;
use crate::inspect::is_untouched;
use crate::namespace::Namespace;

/// dkron workloads are not sent to the webhook if their namespace lacks the label `dkron-ha.io/injection`, or if that
/// label has a value other than `enabled`.
pub fn skips_namespaces_that_are_not_opted_in(cluster: &Cluster) -> Result<()> {
    for labels in [&[][..], &[(INJECTION, "disabled")]] {
        let namespace = cluster.new_namespace("not-opted-in", labels)?;
        ensure_no_admission_requests(cluster, || {
            namespace.apply(&format!("{SERVERS}---{}---{}", server_pod("x-0"), agent_deployment("{}")))?;
            // Only `x-0` and `dkron-0` exist, because with `OrderedReady`, `dkron-1` waits for `dkron-0` to be ready.
            ensure_untouched(&namespace.wait_for_pods("dkron", 2)?)?;
            ensure_untouched(&namespace.wait_for_pods("agents", 2)?)?;
            namespace.run(&["set", "image", "statefulset/dkron", "dkron=dkron/dkron:4.0.8"])?;
            ensure_untouched(&[namespace.get("statefulset", "dkron")?])
        })?;
    }
    Ok(())
}

/// In an opted-in namespace, workloads that do not run dkron are not sent to the webhook.
pub fn skips_workloads_other_than_dkron(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("not-dkron")?;
    ensure_no_admission_requests(cluster, || {
        namespace.apply(&format!("{WEB_SET}---{}", web_pod("standalone")))?;
        namespace.run(&["create", "deployment", "front", "--image=registry.example/dkron-exporter:1"])?;
        namespace.run(&["set", "image", "statefulset/web", "web=registry.example/web:2"])?;
        ensure_untouched(&namespace.wait_for_pods("web", 1)?)?;
        ensure_untouched(&namespace.wait_for_pods("front", 1)?)?;
        ensure_untouched(&[namespace.get("statefulset", "web")?, namespace.get("pod", "standalone")?])
    })?;
    // As a control, create one dkron pod and check that its admission requests are counted. That shows that requests for
    // the other workloads would have been counted too.
    let (_, counts) = cluster.webhook().count_during(|| namespace.apply(&server_pod("x-0")))?;
    // The API server mounts the pod's token into the injected init container, and then calls the webhook again.
    let outcomes = ["patched", "unchanged"].map(|outcome| counts.matching(&[("outcome", outcome)]));
    ensure!(outcomes == [1, 1] && counts.total() == 2, "expected one patch and one reinvocation: {counts}");
    Ok(())
}

/// A pod with the opt-out label `dkron-ha.io/inject: "false"` is not sent to the webhook. Neither is a StatefulSet that
/// has this label both in its own metadata and in its pod template.
pub fn skips_opted_out_objects(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("opted-out")?;
    let opt_out = |manifest: &str| {
        manifest.replace("labels: {app: dkron}", &format!("labels: {{app: dkron, {INJECT}: 'false'}}"))
    };
    ensure_no_admission_requests(cluster, || {
        namespace.apply(&format!("{}---{}", opt_out(SERVERS), opt_out(&server_pod("x-0"))))?;
        namespace.run(&["set", "image", "statefulset/dkron", "dkron=dkron/dkron:4.0.8"])?;
        let pods = namespace.wait_for_pods("dkron", 2)?;
        let set = namespace.get("statefulset", "dkron")?;
        for object in pods.into_iter().chain([set]) {
            ensure_untouched(&[without_opt_out_label(object)])?;
        }
        Ok(())
    })
}

/// Workloads in Kubernetes' system namespaces are not sent to the webhook, even if those namespaces have the injection
/// label.
pub fn skips_system_namespaces(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl();
    for name in EXCLUDED_NAMESPACES {
        let label = format!("{INJECTION}={INJECTION_ENABLED}");
        kubectl.run(&["label", "--overwrite", "namespace", name, &label], None)?.ok()?;
        let namespace = Namespace { name: name.to_owned(), kubectl: kubectl.in_namespace(name)? };
        ensure_no_admission_requests(cluster, || {
            namespace.apply(&format!("{SERVERS}---{}", server_pod("x-0")))?;
            ensure_untouched(&namespace.wait_for_pods("dkron", 2)?)?;
            ensure_untouched(&[namespace.get("statefulset", "dkron")?])?;
            namespace.run(&["delete", "statefulset/dkron", "pod/x-0"])
        })?;
        namespace.run(&["label", "namespace", name, &format!("{INJECTION}-")])?;
    }
    Ok(())
}

/// Mirror pods are not sent to the webhook. Injecting one would have no effect, because the kubelet runs its static pod
/// from a file.
pub fn skips_mirror_pods(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("mirror")?;
    let mirror_pod = server_pod("dkron-node-1")
        .replace("labels:", &format!("annotations: {{{}: '1d0a6b5c'}}\n  labels:", annotation::MIRROR_POD))
        .replace("spec:", "spec:\n  nodeName: node-1");
    ensure_no_admission_requests(cluster, || {
        namespace.apply(&mirror_pod)?;
        ensure_untouched(&[namespace.get("pod", "dkron-node-1")?])
    })
}

/// Runs `action`, and fails if the webhook receives any admission request meanwhile.
fn ensure_no_admission_requests<T>(cluster: &Cluster, action: impl FnOnce() -> Result<T>) -> Result<()> {
    let (_, counts) = cluster.webhook().count_during(action)?;
    ensure!(counts.total() == 0, "expected no admission requests: {counts}");
    Ok(())
}

fn ensure_untouched(objects: &[Value]) -> Result<()> {
    for object in objects {
        ensure!(is_untouched(object), "dkron-ha modified this object: {object}");
    }
    Ok(())
}

/// Removes the label `dkron-ha.io/inject` that the user set to opt out, because the check for traces of dkron-ha would
/// mistake it for a change by the webhook. kubectl's last applied configuration is removed too, because it contains
/// that label.
fn without_opt_out_label(mut object: Value) -> Value {
    if let Some(labels) = object["metadata"]["labels"].as_object_mut() {
        labels.remove(INJECT);
    }
    if let Some(labels) = object["spec"]["template"]["metadata"]["labels"].as_object_mut() {
        labels.remove(INJECT);
    }
    if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    object
}
