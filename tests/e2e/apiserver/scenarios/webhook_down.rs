//! Stops the webhook, and checks which requests fail and how the real controllers recover when it is back.

use anyhow::{Result, ensure};
use test_support::wait::wait_until;

use super::samples::{SERVERS, WEB_SET, agent_deployment, server_pod, servers_of_0_8_0, servers_with_name, web_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::is_injected_pod;
use crate::namespace::Namespace;

/// Part of the API server's error message when it cannot reach a webhook.
const WEBHOOK_CALL_FAILED: &str = "failed calling webhook";

/// While the webhook is down, only new dkron pods, new dkron StatefulSets and changes to their spec fail, and only
/// where dkron-ha would inject them. Afterwards, the Kubernetes controllers create the pods that were blocked.
pub fn blocks_only_dkron_workloads(cluster: &Cluster) -> Result<()> {
    let opted_in = cluster.new_opted_in_namespace("down")?;
    opted_in.apply(&format!("{SERVERS}---{}---{WEB_SET}", servers_with_name("other")))?;
    opted_in.wait_for_pods("dkron", 3)?;
    opted_in.wait_for_pods("other", 3)?;
    opted_in.wait_for_pods("web", 1)?;
    let never_opted_in = cluster.new_namespace("down-unlabelled", &[])?;
    let opted_out = cluster.new_opted_in_namespace("down-opted-out")?;
    opted_out.apply(&servers_of_0_8_0()?)?;
    opted_out.wait_for_pods("dkron", 3)?;
    opted_out.opt_out()?;

    cluster.webhook().while_down(|| {
        ensure_dkron_changes_are_blocked(&opted_in)?;
        // A StatefulSet that 0.8.0 has injected still needs the webhook after its namespace has opted out.
        ensure_blocked(&opted_out, &["rollout", "restart", "statefulset/dkron"], "")?;
        ensure_other_changes_succeed(&opted_in)?;
        ensure_dkron_changes_succeed(&never_opted_in)
    })?;

    for pod in opted_in.wait_for_pods("dkron", 5)? {
        ensure!(is_injected_pod(&pod), "the pod is not injected: {pod}");
    }
    opted_in.wait_for_pods("agents", 2)?;
    opted_in.apply(&servers_with_name("late"))?;
    ensure!(opted_in.wait_for_pods("late", 3)?.iter().all(is_injected_pod), "a new StatefulSet is not injected");
    Ok(())
}

fn ensure_dkron_changes_are_blocked(namespace: &Namespace) -> Result<()> {
    let apply = ["apply", "-f", "-"];
    ensure_blocked(namespace, &apply, &server_pod("x-0"))?;
    ensure_blocked(namespace, &apply, &servers_with_name("late"))?;
    ensure_blocked(namespace, &apply, &SERVERS.replace("replicas: 3", "replicas: 1"))?;
    ensure_blocked(namespace, &["set", "image", "statefulset/dkron", "dkron=dkron/dkron:4.0.8"], "")?;
    ensure_blocked(namespace, &["rollout", "restart", "statefulset/dkron"], "")
}

/// Runs kubectl, and fails unless the API server rejects the request because it cannot reach the webhook.
fn ensure_blocked(namespace: &Namespace, arguments: &[&str], stdin: &str) -> Result<()> {
    let error = namespace.kubectl.run(arguments, Some(stdin))?.expect_failure()?;
    ensure!(error.contains(WEBHOOK_CALL_FAILED), "kubectl {arguments:?} failed for another reason: {error}");
    Ok(())
}

fn ensure_other_changes_succeed(namespace: &Namespace) -> Result<()> {
    // Workloads that do not run dkron are unaffected.
    namespace.apply(&web_pod("standalone"))?;
    namespace.apply(&WEB_SET.replace("name: web}", "name: web-too}"))?;
    namespace.run(&["set", "image", "statefulset/web", "web=registry.example/web:2"])?;
    namespace.run(&["delete", "pod", "--selector=app=web"])?;

    // A dkron StatefulSet can still be reapplied unchanged, annotated, labelled, scaled and deleted.
    namespace.apply(SERVERS)?;
    namespace.run(&["annotate", "statefulset/dkron", "example.com/note=x"])?;
    namespace.run(&["label", "statefulset/dkron", "example.com/team=a"])?;
    namespace.run(&["label", "pod/dkron-0", "example.com/team=a"])?;
    namespace.run(&["scale", "statefulset/dkron", "--replicas=5"])?;
    namespace.run(&["delete", "pod/dkron-1"])?;
    namespace.run(&["delete", "statefulset/other"])?;

    // A Deployment of agents is accepted, but neither its pods nor the missing server pods can be created.
    namespace.apply(&agent_deployment("{dkron-ha.io/cluster: dkron}"))?;
    namespace.wait_for_pods("dkron", 2)?;
    namespace.wait_for_pods("other", 0)?;
    wait_until("the agents' pods to be rejected", CONTROLLER_TIMEOUT, || {
        let conditions = namespace.get("deployment", "agents")?["status"]["conditions"].to_string();
        Ok(conditions.contains(WEBHOOK_CALL_FAILED).then_some(()))
    })?;
    namespace.wait_for_pods("agents", 0)?;
    Ok(())
}

fn ensure_dkron_changes_succeed(namespace: &Namespace) -> Result<()> {
    namespace.apply(&format!("{SERVERS}---{}---{}", server_pod("x-0"), agent_deployment("{}")))?;
    namespace.run(&["set", "image", "statefulset/dkron", "dkron=dkron/dkron:4.0.8"])?;
    namespace.wait_for_pods("dkron", 2)?;
    namespace.wait_for_pods("agents", 2)?;
    Ok(())
}
