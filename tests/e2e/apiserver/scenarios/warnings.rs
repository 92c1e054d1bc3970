//! Checks which accepted manifests cause an admission warning in kubectl's output, and which do not.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics::{self, Code};
use dkron_ha::injection::MAX_WARNING_LENGTH;
use serde_json::json;
use test_support::kubernetes::command::Output;

use super::samples::{SERVERS, server_pod};
use crate::cluster::Cluster;
use crate::inspect::is_injected_pod;

/// The most common ways to deploy dkron, each with a description and a manifest.
const COMMON_MANIFESTS: [(&str, &str); 6] = [
    ("a StatefulSet of servers", include_str!("../../../../deploy/example/dkron.yaml")),
    ("the official chart", include_str!("../../../fixtures/manifests/server-official-chart.yaml")),
    ("a Deployment of agents", include_str!("../../../fixtures/manifests/agent-deployment-config-map.yaml")),
    ("a DaemonSet of agents", include_str!("../../../fixtures/manifests/agent-daemonset-config-file.yaml")),
    ("bare pods", include_str!("../../../fixtures/manifests/server-bare-pods.yaml")),
    ("dkron Pro", include_str!("../../../fixtures/manifests/server-pro-image.yaml")),
];

/// A manifest that needs no action from the user causes no warning.
pub fn common_manifests_cause_no_warning(cluster: &Cluster) -> Result<()> {
    for (description, manifest) in COMMON_MANIFESTS {
        let namespace = cluster.new_opted_in_namespace("ordinary")?;
        let applied = namespace.apply(&move_to_namespace(manifest, &namespace.name))?;
        ensure!(applied.stderr.is_empty(), "{description} caused a warning: {applied}");
    }
    Ok(())
}

/// Removes every `namespace` field from the manifest, so that kubectl's default namespace applies. The ServiceAccount
/// subjects of an RBAC binding need an explicit namespace, so they get the argument `namespace`, as do discovery
/// queries.
fn move_to_namespace(manifest: &str, namespace: &str) -> String {
    let lines: Vec<&str> = manifest.lines().filter(|line| !line.trim_start().starts_with("namespace: ")).collect();
    let subject = "  - kind: ServiceAccount\n";
    lines.join("\n").replace("billing", namespace).replace(subject, &format!("{subject}    namespace: {namespace}\n"))
}

/// An even number of servers causes a warning in a dry run and on creation, but not from an update that replaces
/// no pod. The pods are injected nevertheless.
pub fn even_number_of_servers_warns(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("warnings")?;
    let manifest = SERVERS.replace("replicas: 3", "replicas: 4");
    let dry_run = namespace.kubectl.apply(&manifest, &["--dry-run=server"])?.ok()?;
    ensure_warning(&dry_run, diagnostics::EVEN_SIZE)?;
    ensure_warning(&namespace.apply(&manifest)?, diagnostics::EVEN_SIZE)?;
    ensure!(namespace.wait_for_pods("dkron", 4)?.iter().all(is_injected_pod), "a pod is not injected");
    let reapplied = namespace.apply(&manifest)?;
    ensure!(reapplied.stderr.is_empty(), "the second apply caused a warning: {reapplied}");
    // Only a change of the spec reaches the webhook.
    let updated = namespace.run(&["patch", "statefulset/dkron", "-p", r#"{"spec":{"minReadySeconds":1}}"#])?;
    ensure!(!updated.stderr.contains(&diagnostics::EVEN_SIZE.to_string()), "an update repeated the warning: {updated}");
    Ok(())
}

/// A StatefulSet whose image merely has "dkron" in its name is not injected. It still reaches the webhook, so that a
/// warning can explain how to opt it in.
pub fn derived_image_causes_a_warning_and_is_not_injected(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("warnings")?;
    let manifest = SERVERS.replace("dkron/dkron:4.0.9", "registry.example/etl/dkron-python:3");
    ensure_warning(&namespace.apply(&manifest)?, diagnostics::NO_AGENT_COMMAND)?;
    ensure!(!namespace.wait_for_pods("dkron", 1)?.iter().any(is_injected_pod), "a pod was injected");
    Ok(())
}

/// kubectl does not show the warnings for a Deployment's pods.
pub fn agents_with_another_container_warn_about_their_grace_period(cluster: &Cluster) -> Result<()> {
    let containers = json!([
        {"name": "dkron", "image": "dkron/dkron:4.0.9", "args": ["agent", "--retry-join=dkron"]},
        {"name": "proxy", "image": "proxy"},
    ]);
    let labels = json!({"app": "worker"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": 0, "selector": {"matchLabels": labels}, "template": template});
    let agents = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "worker"}, "spec": spec});
    let applied = cluster.new_opted_in_namespace("warnings")?.apply(&agents.to_string())?;
    ensure_warning(&applied, diagnostics::GRACE_PERIOD_KEPT)
}

/// A bare pod's `dkron leave` in a `preStop` hook is disabled without a warning. That hook would make the server
/// leave the cluster before the wrapper has transferred leadership.
pub fn leave_is_disabled_without_a_warning(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("warnings")?;
    let hook_and_args = "    lifecycle: {preStop: {exec: {command: [dkron, leave]}}}\n    args:";
    let applied = namespace.apply(&server_pod("x-0").replace("    args:", hook_and_args))?;
    ensure!(applied.stderr.is_empty(), "the hook caused a warning: {applied}");
    let pod = namespace.get("pod", "x-0")?;
    let command = &pod["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"];
    ensure!(command[1] == "--help=true", "the leave was not disabled: {pod}");
    Ok(())
}

/// Fails unless kubectl printed a warning with this code, and no warning exceeds the length that Kubernetes recommends.
/// Longer warnings may be truncated.
fn ensure_warning(output: &Output, code: Code) -> Result<()> {
    let prefix = format!("Warning: {code}: ");
    ensure!(output.stderr.lines().any(|line| line.starts_with(&prefix)), "expected {prefix:?}: {output}");
    let longest = output.stderr.lines().map(|line| line.trim_start_matches("Warning: ").chars().count()).max();
    ensure!(longest <= Some(MAX_WARNING_LENGTH), "a warning is too long: {output}");
    Ok(())
}
