//! Smoke tests for the suite's own control plane: the API server responds, and the Kubernetes controllers run.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use test_support::wait::wait_until;

use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::is_controlled_by;

/// The directory with the `go.mod` files that pin the versions of `k8s.io/kubernetes` that the suite builds.
const TOOLS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/kubernetes/tools");

/// A StatefulSet with two replicas. It uses `Parallel` pod management, because with the default `OrderedReady` the
/// second pod would wait for the first to be ready, and no pod ever becomes ready here.
const TWO_SERVERS: &str = r"
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
spec:
  serviceName: dkron
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.0.9
        args: [agent, --server]
";

/// kubectl and the API server both report the Kubernetes version that `go.mod` pins.
pub fn kubectl_and_api_server_have_the_pinned_version(cluster: &Cluster) -> Result<()> {
    let version_dir = std::env::var("DKRON_HA_KUBERNETES").map(|version| format!("/v{version}")).unwrap_or_default();
    let go_mod = std::fs::read_to_string(format!("{TOOLS_DIR}{version_dir}/go.mod"))?;
    let pinned = go_mod.lines().find_map(|line| line.trim().strip_prefix("k8s.io/kubernetes ")?.split(' ').next());
    let pinned = pinned.context("go.mod does not require k8s.io/kubernetes")?;
    let versions = cluster.kubectl().run(&["version", "-o", "json"], None)?.ok()?.json()?;
    for field in ["clientVersion", "serverVersion"] {
        ensure!(versions[field]["gitVersion"] == pinned, "{field} is not {pinned}: {versions}");
    }
    Ok(())
}

/// A namespace that the harness creates is active and has the requested labels.
pub fn namespace_is_created_with_its_labels(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("labelled", &[(INJECTION, INJECTION_ENABLED)])?;
    let stored = cluster.kubectl().get_json("namespace", "", &namespace.name)?;
    ensure!(stored["status"]["phase"] == "Active", "the namespace is not active: {stored}");
    ensure!(stored["metadata"]["labels"][INJECTION] == INJECTION_ENABLED, "the namespace lacks its label: {stored}");
    Ok(())
}

/// The StatefulSet controller creates pods. They stay unscheduled, because the control plane has no scheduler.
pub fn stateful_set_controller_creates_pods(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("stateful-set", &[])?;
    let applied = namespace.kubectl.apply(TWO_SERVERS, &[])?.ok()?;
    ensure!(applied.stdout == "statefulset.apps/dkron created\n", "unexpected output: {applied}");

    let set = namespace.kubectl.get_json("statefulset", &namespace.name, "dkron")?;
    let pods = wait_until("the StatefulSet's two pods", CONTROLLER_TIMEOUT, || {
        let pods = namespace.kubectl.list_json("pods", &namespace.name)?;
        Ok((pods.len() == 2).then_some(pods))
    })?;
    for (pod, name) in pods.iter().zip(["dkron-0", "dkron-1"]) {
        ensure!(pod["metadata"]["name"] == name, "expected the pod {name}: {pod}");
        ensure!(is_controlled_by(pod, &set), "the StatefulSet does not own {name}: {pod}");
        ensure!(pod["spec"]["nodeName"].is_null(), "{name} was unexpectedly scheduled: {pod}");
    }
    Ok(())
}
