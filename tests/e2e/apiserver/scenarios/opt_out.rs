//! Checks what happens to an injected StatefulSet when its namespace loses the injection label.

use anyhow::{Result, ensure};
use dkron_ha::common::names::annotation::HELD_STRATEGY;
use dkron_ha::common::names::label::{INJECT, INJECTED, INJECTION};
use serde_json::{Value, json};
use test_support::wait::wait_until;

use super::cli::run_cli;
use super::samples::{SERVERS, agent_deployment, servers_of_0_8_0, servers_with_name};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{is_injected_pod, is_injected_set, is_untouched};
use crate::namespace::Namespace;

/// Each of kubectl's ways to drop the label is refused, until the servers and the agents have opted out or are gone.
pub fn label_stays_while_dkron_depends_on_it(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("keeps-label", &[])?;
    let manifest = |labels| {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace.name, "labels": labels}})
            .to_string()
    };
    let (labelled, unlabelled) = (manifest(json!({INJECTION: "enabled"})), manifest(json!({"team": "a"})));
    namespace.kubectl.apply(&labelled, &["--server-side"])?.ok()?;
    namespace.wait_until_opted_in()?;
    wait_for_dependents(&namespace, "")?;
    namespace.apply(SERVERS)?;
    namespace.apply(&agent_deployment("{dkron-ha.io/cluster: dkron}"))?;
    namespace.wait_for_pods("agents", 2)?;
    wait_for_dependents(&namespace, "replicaset/agents statefulset/dkron")?;
    let is_refused = |arguments: &[&str]| {
        let error = namespace.kubectl.run(arguments, Some(&unlabelled))?.expect_failure()?;
        ensure!(error.contains("DKHA-016") && error.contains("dkron-ha opt-out"), "{arguments:?}: {error}");
        Ok(())
    };
    is_refused(&["apply", "--server-side", "-f-"])?;
    is_refused(&["replace", "-f-"])?;
    namespace.apply(&labelled)?;
    is_refused(&["apply", "-f-"])?;
    is_refused(&["label", "--overwrite", "namespace", &namespace.name, &format!("{INJECTION}=disabled")])?;
    namespace.run(&["label", "namespace", &namespace.name, "team=a"])?;

    namespace.run(&["scale", "statefulset/dkron", "deployment/agents", "--replicas=0"])?;
    wait_for_dependents(&namespace, "statefulset/dkron")?;
    namespace.run(&["label", "statefulset/dkron", &format!("{INJECT}=false")])?;
    wait_for_dependents(&namespace, "")?;
    namespace.run(&["label", "statefulset/dkron", &format!("{INJECT}-")])?;
    wait_for_dependents(&namespace, "statefulset/dkron")?;

    namespace.run(&["patch", "statefulset/dkron", "-p", r#"{"metadata": {"finalizers": ["example.com/hold"]}}"#])?;
    namespace.run(&["delete", "namespace", &namespace.name, "--wait=false"])?;
    namespace.apply(&unlabelled)?;
    namespace
        .run(&["patch", "statefulset/dkron", "--type=merge", "-p", r#"{"metadata": {"finalizers": null}}"#])
        .map(drop)
}

/// Waits until the refusal names exactly the `expected` workloads, or there is no refusal if that is empty.
fn wait_for_dependents(namespace: &Namespace, expected: &str) -> Result<()> {
    wait_until(&format!("the label to be needed by {expected:?}"), CONTROLLER_TIMEOUT, || {
        let unlabel = ["label", "namespace", &namespace.name, &format!("{INJECTION}-"), "--dry-run=server"];
        let output = namespace.kubectl.run(&unlabel, None)?;
        let named = ["replicaset/agents", "statefulset/dkron"].into_iter().filter(|name| output.stderr.contains(name));
        let is_expected = named.eq(expected.split_whitespace()) && output.status.success() == expected.is_empty();
        Ok(is_expected.then_some(()))
    })
}

/// After `opt-out`, a StatefulSet of 0.8.0 and one with leader-last rollouts have the spec of one that was never injected.
pub fn undoes_the_changes_to_the_spec(cluster: &Cluster) -> Result<()> {
    let leader_last = SERVERS.replace(
        "labels: {app: dkron}\n    spec:",
        "labels: {app: dkron}\n      annotations: {dkron-ha.io/rollout: leader-last}\n    spec:",
    );
    for (manifest, stored) in [(SERVERS, &servers_of_0_8_0()?), (&*leader_last, &leader_last)] {
        let [plain, injected] = [cluster.new_namespace("spec", &[])?, cluster.new_opted_in_namespace("spec")?];
        plain.apply(&manifest.replace("  replicas: 3", "  replicas: 0\n  podManagementPolicy: Parallel"))?;
        injected.apply(stored)?;
        injected.run(&["scale", "statefulset/dkron", "--replicas=0"])?;
        injected.wait_for_pods("dkron", 0)?;
        let expected = plain.get("statefulset", "dkron")?["spec"].take();
        ensure!(injected.get("statefulset", "dkron")?["spec"] != expected, "the webhook has not changed the spec");
        injected.apply(&stopped_agents_of_0_8_0()?)?;
        run_cli(&injected.kubectl, &["opt-out", "--yes", "--force"])?.ok()?;
        let agents = injected.get("statefulset", "workers")?["spec"].take();
        let is_plain = agents["template"]["metadata"]["labels"][INJECTED].is_null();
        ensure!(is_plain && agents["updateStrategy"]["type"] == "RollingUpdate", "the agents' spec is {agents}");
        let set = injected.get("statefulset", "dkron")?;
        let difference = json_patch::diff(&set["spec"], &expected);
        ensure!(
            difference.is_empty() && !set["metadata"]["annotations"].to_string().contains("stamp.dkron-ha.io/update"),
            "{difference}: {set}"
        );
    }
    Ok(())
}

fn stopped_agents_of_0_8_0() -> Result<String> {
    let text = servers_of_0_8_0()?.replace(r#""--server","#, "").replace(r#""app":"dkron""#, r#""app":"workers""#);
    let mut set: Value = text.parse()?;
    let template = json!({"metadata": {"labels": {"dkron-ha.io/server-of": null, "dkron-ha.io/cluster": null}}});
    json_patch::merge(
        &mut set,
        &json!({"metadata": {"name": "workers"}, "spec": {"replicas": 0, "template": template}}),
    );
    Ok(set.to_string())
}

/// `kubectl rollout undo` has taken the label off the template while `uninject` was interrupted.
pub fn uninject_labels_a_held_set_again(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("held")?;
    namespace.apply(SERVERS)?;
    let spec = json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}});
    let held = json!({"metadata": {"annotations": {HELD_STRATEGY: "{}"}}, "spec": spec});
    namespace.run(&["patch", "statefulset/dkron", "-p", &held.to_string()])?;
    run_cli(&namespace.kubectl, &["uninject", "dkron"])?.ok()?;
    let spec = namespace.get("statefulset", "dkron")?["spec"].take();
    let has_opted_out = spec["template"]["metadata"]["labels"][INJECT] == "false";
    ensure!(has_opted_out && spec["updateStrategy"]["type"] == "RollingUpdate", "{spec}");
    Ok(())
}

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

    wait_until("a warning that names opt-out", CONTROLLER_TIMEOUT, || {
        let update = namespace.run(&["set", "env", "statefulset/dkron", "TZ=UTC", "--dry-run=server"])?;
        Ok((update.stderr.contains("DKHA-129") && update.stderr.contains("dkron-ha opt-out")).then_some(()))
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
