//! Checks dkron-ha on a platform that assigns user IDs to each namespace and rejects pods with other IDs.
//!
//! An admission policy imitates `restricted-v2`, the security context constraint with which `OpenShift` does this.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_support::wait::wait_until;

use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::is_injected_pod;
use crate::namespace::Namespace;

/// A server pod with the security context that a platform such as `OpenShift` would have assigned to it.
const SERVER_POD: &str = include_str!("../../../fixtures/manifests/server-user-of-the-platform.yaml");

/// The requirements that `restricted-v2`, a security context constraint of `OpenShift`, places on a pod, as CEL
/// expressions.
const POD_RULES: [&str; 2] = [
    "object.spec.?securityContext.?runAsUser.orValue(1000920000) >= 1000920000",
    "object.spec.?securityContext.?fsGroup.orValue(1000920000) == 1000920000",
];

/// The requirements that `restricted-v2`, a security context constraint of `OpenShift`, places on each container `c`,
/// as CEL expressions.
const CONTAINER_RULES: [&str; 3] = [
    "c.?securityContext.?runAsUser.orValue(1000920000) >= 1000920000",
    "!c.?securityContext.?allowPrivilegeEscalation.orValue(true)",
    "c.?securityContext.?capabilities.?drop.orValue([]) == ['ALL']",
];

/// An admission policy that imitates the `restricted-v2` constraint of `OpenShift` accepts an injected server pod, and
/// a pod made from the webhook Deployment's template.
pub fn injected_pods_and_webhook_pods_are_accepted(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("assigned")?;
    let name = format!("restricted-v2-{}", namespace.name);
    let all_containers = "(object.spec.containers + object.spec.?initContainers.orValue([]))";
    let container_rules = CONTAINER_RULES.iter().map(|rule| format!("{all_containers}.all(c, {rule})"));
    let rules = POD_RULES.iter().map(ToString::to_string).chain(container_rules);
    let validations: Vec<Value> = rules.map(|rule| json!({"expression": rule, "message": "restricted-v2"})).collect();
    let new_pods = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace.name}});
    let policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": name},
        "spec": {
            "matchConstraints": {"resourceRules": [new_pods], "namespaceSelector": selector},
            "validations": validations,
        },
    });
    let binding = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": name},
        "spec": {"policyName": name, "validationActions": ["Deny"]},
    });
    cluster.kubectl().apply(&format!("{policy}\n---\n{binding}"), &[])?.ok()?;
    let outcome = ensure_pods_are_accepted(cluster, &namespace);
    let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings";
    cluster.kubectl().run(&["delete", kinds, &name], None)?.ok()?;
    outcome
}

fn ensure_pods_are_accepted(cluster: &Cluster, namespace: &Namespace) -> Result<()> {
    let server_pod = SERVER_POD.replace("namespace: team, ", "");
    let pod_with_wrong_user = server_pod.replace("runAsUser: 1000920000", "runAsUser: 1000");
    wait_until("the admission policy to take effect", CONTROLLER_TIMEOUT, || {
        let dry_run = namespace.kubectl.apply(&pod_with_wrong_user, &["--dry-run=server"])?;
        Ok((!dry_run.status.success() && dry_run.stderr.contains("restricted-v2")).then_some(()))
    })?;
    namespace.apply(&server_pod)?;
    ensure!(is_injected_pod(&namespace.get("pod", "trial-0")?), "the server pod is not injected");

    let mut webhook_pod = cluster.installation().webhook_pod()?;
    webhook_pod["spec"]["serviceAccountName"] = json!("default");
    namespace.apply(&webhook_pod.to_string())?;
    Ok(())
}
