//! Checks which cluster an injected dkron agent joins, for agents of a Deployment or a Job and for bare pods.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::diagnostics;
use dkron_ha::common::names::{annotation, env, injected, label, path};
use serde_json::{Value, json};
use test_support::wait::wait_until;

use super::samples::{SERVERS, agent_deployment, agent_pod, agent_template, servers_with_name};
use super::stateful_set::ensure_dkron_keeps_the_default_account;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{ensure_json_eq, env_value, find_named, is_injected_pod, item_names};
use crate::namespace::Namespace;

/// Agents join the cluster that their `dkron-ha.io/cluster` annotation names, even if it does not exist yet. Only their
/// pods are sent to the webhook, not their Deployment or ReplicaSet.
pub fn join_the_cluster_in_their_annotation(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("agents-named")?;
    let ((), counts) = cluster.webhook().count_during(|| {
        namespace.apply(&agent_deployment("{dkron-ha.io/cluster: nightly}"))?;
        ensure_agents_join(&namespace, 2, "nightly")
    })?;
    ensure!(counts.matching(&[("kind", "Pod"), ("outcome", "patched")]) == 2, "expected 2 patched pods: {counts}");
    ensure!(counts.matching(&[("kind", "Pod")]) == counts.total(), "only pods should reach the webhook: {counts}");
    Ok(())
}

/// An agent without the `dkron-ha.io/cluster` annotation is rejected while the namespace has no dkron cluster. Once
/// there is exactly one cluster, agents of a Deployment, a Job and a bare pod all join it.
pub fn join_the_only_cluster_in_the_namespace(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("agents-one")?;
    let error = namespace.kubectl.apply(&agent_pod("bare"), &[])?.expect_failure()?;
    let code = diagnostics::AMBIGUOUS_CLUSTER.to_string();
    ensure!(error.contains(&code), "the rejection lacks {code}: {error}");

    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3)?;
    wait_until("the webhook to discover the cluster", CONTROLLER_TIMEOUT, || {
        let dry_run = namespace.kubectl.apply(&agent_pod("bare"), &["--dry-run=server"])?;
        Ok(dry_run.status.success().then_some(()))
    })?;
    namespace.apply(&agent_deployment("{}"))?;
    let job = format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: once}}\nspec:\n  template:{}      restartPolicy: Never\n",
        agent_template("{}").trim_start_matches(' ')
    );
    namespace.apply(&job)?;
    namespace.apply(&agent_pod("bare"))?;
    ensure_agents_join(&namespace, 4, "dkron")
}

/// In a namespace with several dkron clusters, an agent is rejected unless its `dkron-ha.io/cluster` annotation names
/// one. The webhook must not guess, because an agent that joined more than one cluster would merge them permanently.
pub fn are_rejected_if_the_cluster_is_ambiguous(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("agents-several")?;
    namespace.apply(&format!("{SERVERS}---{}", servers_with_name("nightly")))?;
    namespace.wait_for_pods("dkron", 3)?;
    namespace.wait_for_pods("nightly", 3)?;
    wait_until("the webhook to discover both clusters", CONTROLLER_TIMEOUT, || {
        let dry_run = namespace.kubectl.apply(&agent_pod("ambiguous"), &["--dry-run=server"])?;
        Ok(dry_run.stderr.contains("several dkron clusters: dkron, nightly").then_some(()))
    })?;
    let error = namespace.kubectl.apply(&agent_pod("ambiguous"), &[])?.expect_failure()?;
    let code = diagnostics::AMBIGUOUS_CLUSTER;
    for part in [&code.to_string(), "annotation dkron-ha.io/cluster", &code.docs_link()] {
        ensure!(error.contains(part), "the rejection lacks {part:?}: {error}");
    }
    ensure!(namespace.kubectl.find("pod", &namespace.name, "ambiguous")?.is_none(), "the rejected pod was stored");

    let annotated = agent_pod("annotated").replace("labels:", "annotations: {dkron-ha.io/cluster: nightly}\n  labels:");
    namespace.apply(&annotated)?;
    ensure_agents_join(&namespace, 1, "nightly")
}

/// Waits for `count` agent pods, and fails unless each is injected to join `dkron_cluster`.
fn ensure_agents_join(namespace: &Namespace, count: usize, dkron_cluster: &str) -> Result<()> {
    for pod in namespace.wait_for_pods("agents", count)? {
        ensure_agent_joins(&pod, &namespace.name, dkron_cluster).with_context(|| pod.to_string())?;
    }
    Ok(())
}

fn ensure_agent_joins(pod: &Value, namespace: &str, dkron_cluster: &str) -> Result<()> {
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    ensure!(is_injected_pod(pod), "the pod is not injected");
    let container = find_named(&spec["containers"], "dkron");
    ensure_json_eq("the command", &container["command"], json!([path::WRAPPER, "run", "--", "/usr/local/bin/dkron"]))?;
    let address = format!("{dkron_cluster}-join.{namespace}.svc:8946");
    ensure_json_eq("the join address", env_value(container, env::DEFAULT_JOIN), address)?;
    ensure_json_eq("dkron's own join setting", env_value(container, env::DKRON_RETRY_JOIN), Value::Null)?;
    ensure_json_eq("the cluster name", env_value(container, env::CLUSTER), dkron_cluster)?;
    ensure_json_eq("the role", env_value(container, env::ROLE), "agent")?;
    ensure_dkron_keeps_the_default_account(pod)?;
    ensure_json_eq(
        "the list of init containers",
        &json!(item_names(&spec["initContainers"])),
        json!([injected::INSTALL_CONTAINER]),
    )?;
    let volumes = item_names(&spec["volumes"]);
    ensure!(!volumes.contains(&injected::TOKEN_VOLUME), "the agent has the sidecars' token: {volumes:?}");

    // An agent must not have the labels and annotations of a server, or other pods would discover it as a server.
    ensure_json_eq("the server-of label", &metadata["labels"][label::SERVER_OF], Value::Null)?;
    ensure_json_eq("the initial cluster size", &metadata["annotations"][annotation::INITIAL_CLUSTER_SIZE], Value::Null)
}
