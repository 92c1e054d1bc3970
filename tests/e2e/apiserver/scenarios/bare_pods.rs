//! Checks the injection of dkron servers that are applied as bare pods, without a StatefulSet.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::{annotation, env, label, path};
use serde_json::{Value, json};

use super::samples::server_pod;
use super::stateful_set::ensure_only_sidecar_has_our_token;
use crate::cluster::Cluster;
use crate::inspect::{ensure_json_eq, env_value, find_named, is_injected_pod};

/// The webhook configures the bare pods `x-0` to `x-2` as one dkron cluster of three servers.
pub fn injects_bare_server_pods(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("bare-pods")?;
    let manifest = ["x-0", "x-1", "x-2"].map(server_pod).join("---");
    let (applied, counts) = cluster.webhook().count_during(|| namespace.apply(&manifest))?;
    ensure!(applied.stdout == "pod/x-0 created\npod/x-1 created\npod/x-2 created\n", "unexpected output: {applied}");
    let patched_pods = counts.matching(&[("kind", "Pod"), ("operation", "CREATE"), ("outcome", "patched")]);
    ensure!(patched_pods == 3, "expected 3 patched pods: {counts}");

    let peer = |ordinal| format!("x-{ordinal}.x.{}.svc", namespace.name);
    let peers = [peer(0), peer(1), peer(2)].join(",");
    for pod in namespace.wait_for_pods("dkron", 3)? {
        ensure_pod_is_injected(&pod, &peers).with_context(|| pod.to_string())?;
    }
    Ok(())
}

fn ensure_pod_is_injected(pod: &Value, peers: &str) -> Result<()> {
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    ensure!(is_injected_pod(pod), "the pod is not injected");
    ensure_json_eq("the hostname", &spec["hostname"], metadata["name"].clone())?;
    ensure_json_eq("the subdomain", &spec["subdomain"], "x")?;
    ensure_json_eq("the cluster label", &metadata["labels"][label::CLUSTER], "x")?;
    ensure_json_eq("the grace period", &spec["terminationGracePeriodSeconds"], 300)?;
    ensure_only_sidecar_has_our_token(pod)?;
    let container = find_named(&spec["containers"], "dkron");
    ensure_json_eq("the command", &container["command"], json!([path::WRAPPER, "run", "--", "/usr/local/bin/dkron"]))?;
    ensure_json_eq("the peer list", env_value(container, env::PEERS), peers)?;
    ensure_json_eq("the initial cluster size", env_value(container, env::INITIAL_CLUSTER_SIZE), "3")?;

    // The `dkron-ha.io/status` annotation records the values that the injection replaced or removed.
    let status = metadata["annotations"][annotation::STATUS].as_str().context("the pod has no status annotation")?;
    let original = &serde_json::from_str::<Value>(status)?["was"];
    ensure_json_eq("the recorded grace period", &original["terminationGracePeriodSeconds"], 30)
}
