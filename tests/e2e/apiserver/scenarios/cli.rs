//! Checks the CLI commands that need an API server but no running pods: `uninject`, `check` and `status`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use super::controller::new_controller_managed_namespace;
use super::samples::{SERVERS, agent_deployment, servers_of_0_8_0};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{is_injected_pod, is_injected_set};
use crate::namespace::Namespace;
use crate::program::dkron_ha;

/// Runs `dkron-ha` with the credentials and the default namespace of `kubectl`.
pub fn run_cli(kubectl: &Kubectl, arguments: &[&str]) -> Result<Output> {
    dkron_ha(&[arguments, &["--kubeconfig", &kubectl.kubeconfig.to_string_lossy()]].concat(), "")
}

/// After `dkron-ha uninject`, a StatefulSet has the same spec as one that was never injected, except for the immutable
/// `podManagementPolicy` and two template labels.
///
/// If 0.8.0 has injected the template, the command takes the original values from the `dkron-ha.io/status` annotation,
/// which must survive `kubectl replace`. Without it, the command falls back on kubectl's last applied configuration.
pub fn uninject_restores_the_original_set(cluster: &Cluster) -> Result<()> {
    let not_opted_in = cluster.new_namespace("uninject", &[])?;
    not_opted_in.apply(SERVERS)?;
    let mut expected_spec = not_opted_in.get("statefulset", "dkron")?["spec"].take();
    let remaining_changes = json!({
        "podManagementPolicy": "Parallel",
        "template": {"metadata": {"labels": {"dkron-ha.io/inject": "false", "dkron-ha.io/server-of": "dkron"}}},
    });
    json_patch::merge(&mut expected_spec, &remaining_changes);

    let earlier = servers_of_0_8_0()?;
    for (stored, command, has_status_annotation) in
        [(SERVERS, "apply", false), (&earlier, "replace", true), (&earlier, "apply", false)]
    {
        let namespace = cluster.new_opted_in_namespace("uninject")?;
        namespace.apply(stored)?;
        namespace.kubectl.run(&[command, "-f", "-"], Some(SERVERS))?.ok()?;
        if !has_status_annotation {
            namespace.run(&["annotate", "statefulset/dkron", "dkron-ha.io/status-"])?;
        }
        namespace.wait_for_pods("dkron", 3)?;
        uninject_and_verify(&namespace, has_status_annotation, &expected_spec)?;
    }
    Ok(())
}

fn uninject_and_verify(namespace: &Namespace, has_status_annotation: bool, expected_spec: &Value) -> Result<()> {
    run_cli(&namespace.kubectl, &["uninject", "dkron", "--dry-run"])?.ok()?;
    // Without `--retry-join` in the StatefulSet, its uninjected pods would not find each other, so `uninject` refuses
    // to run without `--force`.
    let error = run_cli(&namespace.kubectl, &["uninject", "dkron"])?.expect_failure()?;
    ensure!(error.contains("--force"), "the error does not mention --force: {error}");
    let before = namespace.wait_for_observed_set("dkron")?;
    ensure!(before["metadata"]["generation"] == 1, "the dry run or the refused command changed the StatefulSet");
    ensure!(
        before["metadata"]["annotations"]["dkron-ha.io/status"].is_string() == has_status_annotation,
        "the status annotation should be {}: {before}",
        if has_status_annotation { "present" } else { "absent" }
    );

    let output = run_cli(&namespace.kubectl, &["uninject", "statefulset/dkron", "--force"])?.ok()?;
    ensure!(
        output.stderr.contains("podManagementPolicy is immutable and stays") == is_injected_set(&before),
        "there is no warning about podManagementPolicy: {output}"
    );
    namespace.apply(SERVERS)?;
    let difference = json_patch::diff(&namespace.get("statefulset", "dkron")?["spec"], expected_spec);
    ensure!(difference.is_empty(), "the uninjected spec differs from the expected one: {difference}");

    namespace.run(&["scale", "statefulset/dkron", "--replicas=4"])?;
    ensure!(
        !namespace.wait_for_pods("dkron", 4)?.iter().all(is_injected_pod),
        "a pod created after uninject is injected"
    );
    let error = run_cli(&namespace.kubectl, &["uninject", "dkron"])?.expect_failure()?;
    ensure!(error.contains("is not injected"), "a second uninject failed for an unexpected reason: {error}");
    Ok(())
}

/// After `uninject` and the removal of the namespace's label, the controller deletes its objects, except for the Services
/// through which servers and agents still join. It also keeps the headless Service if a restore creates it before the
/// StatefulSet.
pub fn uninjected_servers_keep_their_headless_service(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "uninject")?;
    let wait_for = |what: &str, is_reached: &dyn Fn(&str) -> bool| {
        wait_until(what, CONTROLLER_TIMEOUT, || {
            Ok(Some(namespace.run(&["get", "services,rolebindings", "-oname"])?.stdout)
                .filter(|names| is_reached(names)))
        })
    };
    namespace.apply(SERVERS)?;
    wait_for("the headless Service", &|names| names.contains("service/dkron-peers"))?;
    run_cli(&namespace.kubectl, &["uninject", "dkron", "--force"])?.ok()?;
    namespace.wait_for_observed_set("dkron")?;
    namespace.run(&["delete", "pods", "--selector=app=dkron"])?;
    namespace.opt_out()?;
    // The controller deletes its RoleBindings after its Services.
    let names = wait_for("the controller to clean up", &|names| !names.contains("k8s.io/dkron-ha"))?;
    ensure!(names.lines().eq(["service/dkron-join", "service/dkron-peers"]), "what remains: {names}");

    let service = namespace.get("service", "dkron-peers")?;
    let metadata = json!({"name": "dkron-peers", "labels": service["metadata"]["labels"]});
    let restored = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service["spec"]});
    let copy = cluster.new_namespace("uninject-restored", &[])?;
    // Velero creates objects. An apply would make the Service the user's own, which the controller never deletes.
    copy.kubectl.run(&["create", "-f", "-"], Some(&restored.to_string()))?.ok()?;
    // The deletion of this RoleBinding shows that the controller has cleaned up since the Service was created.
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "none"});
    let version = "rbac.authorization.k8s.io/v1";
    let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": metadata, "roleRef": role});
    copy.apply(&binding.to_string())?;
    wait_until("the controller to clean up the copy", CONTROLLER_TIMEOUT, || {
        Ok(copy.run(&["get", "rolebindings", "-oname"])?.stdout.is_empty().then_some(()))
    })?;
    copy.get("service", "dkron-peers").map(drop).context("the restored Service was deleted")
}

/// `dkron-ha check` exits with 0 if all checks pass and with 1 if one fails. A check that the user lacks the permission
/// to run is reported as unknown, with exit code 3.
pub fn check_distinguishes_failed_from_unknown(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("check")?;
    let admin = cluster.kubectl();
    let token = namespace.run(&["create", "token", "default"])?.stdout;
    let unprivileged = namespace.kubectl.with_token(token.trim())?;
    for (kubectl, flag, exit_code, expected_text) in [
        (admin, "--pre", 0, "ok       admission policies accept the dkron-ha objects"),
        (&unprivileged, "--pre", 1, "DKHA-503: not allowed to create namespaces"),
        (&unprivileged, "-otext", 3, "unknown  dkron-ha is fully installed"),
        (admin, "-nkube-system", 1, "DKHA-506: this namespace is always excluded from injection"),
        (admin, "-nnowhere", 1, "DKHA-506: the namespace does not exist"),
    ] {
        let output = run_cli(kubectl, &["check", flag])?;
        ensure!(
            output.status.code() == Some(exit_code) && output.stdout.contains(expected_text),
            "expected exit code {exit_code} and the text {expected_text:?}: {output}"
        );
    }
    Ok(())
}

/// `dkron-ha status` names the servers and agents whose wrapper is not from the image that the webhook injects. It
/// learns that image from the webhook's Deployment or from a dry run, and claims nothing if it may use neither.
pub fn status_names_the_pods_that_need_a_restart(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("status")?;
    namespace.apply(&servers_of_0_8_0()?)?;
    namespace.apply(&agent_deployment("{dkron-ha.io/cluster: dkron}"))?;
    namespace.wait_for_pods("dkron", 3)?;
    let agents = namespace.wait_for_pods("agents", 2)?;
    let agent = agents[0]["metadata"]["name"].as_str().context("the agent has no name")?;
    let editor = new_user(&namespace, "editor", "get,list,create")?;

    let current = run_cli(&namespace.kubectl, &["status"])?;
    ensure!(current.stdout.contains("dkron-2") && !current.stdout.contains("a restart"), "{current}");

    namespace.run(&["set", "image", "pod", "dkron-1", agent, "dkron-ha-install=dkron-ha:0.0.1"])?;
    let expected = [
        format!("{}: 2 pods need a restart: dkron-1, {agent}\n", namespace.name),
        format!("kubectl -n {} rollout restart statefulset/dkron --kubeconfig=", namespace.name),
        format!("kubectl -n {} rollout restart deployment/agents --kubeconfig=", namespace.name),
    ];
    for (kubectl, flag) in [(&namespace.kubectl, "-otext"), (&namespace.kubectl, "-A"), (&editor, "-otext")] {
        let output = run_cli(kubectl, &["status", flag])?;
        ensure!(expected.iter().all(|line| output.stdout.contains(line)), "expected {expected:?}: {output}");
    }
    let reader = new_user(&namespace, "reader", "get,list")?;
    let output = run_cli(&reader, &["status"])?;
    ensure!(output.stdout.contains("dkron-2") && !output.stdout.contains("a restart"), "{output}");

    // After the namespace has opted out, a restart would remove the agent's wrapper. The servers of 0.8.0 keep theirs.
    namespace.opt_out()?;
    let output = run_cli(&namespace.kubectl, &["status"])?;
    ensure!(output.stdout.contains("1 pod needs a restart: dkron-1\n"), "{output}");
    Ok(())
}

/// Returns a kubectl for a user who may only apply `verbs` to the pods and StatefulSets of `namespace`. It
/// overwrites the kubeconfig of the namespace's previous user.
fn new_user(namespace: &Namespace, name: &str, verbs: &str) -> Result<Kubectl> {
    let account = format!("{}:{name}", namespace.name);
    namespace.run(&["create", "serviceaccount", name])?;
    namespace.run(&["create", "role", name, "--verb", verbs, "--resource=pods,statefulsets"])?;
    namespace.run(&["create", "rolebinding", name, "--role", name, "--serviceaccount", &account])?;
    let user = namespace.kubectl.with_token(namespace.run(&["create", "token", name])?.stdout.trim())?;
    wait_until("the RoleBinding to apply", CONTROLLER_TIMEOUT, || {
        Ok(user.run(&["get", "pods"], None)?.status.success().then_some(()))
    })?;
    Ok(user)
}
