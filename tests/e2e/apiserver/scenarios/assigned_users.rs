//! A platform that assigns users by namespace and refuses all others, as `OpenShift` does by its constraint `restricted-v2`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{CONTROLLERS_ACT_WITHIN, Cluster};
use crate::look::is_injected;
use crate::namespace::Namespace;
use crate::wait::wait_until;

/// What the platform would have written into the pod.
const PLAIN: &str = include_str!("../../../fixtures/manifests/server-user-of-the-platform.yaml");

/// What `restricted-v2` asks of a pod.
const ASKS_PODS: [&str; 2] = [
    "object.spec.?securityContext.?runAsUser.orValue(1000920000) >= 1000920000",
    "object.spec.?securityContext.?fsGroup.orValue(1000920000) == 1000920000",
];

/// What it asks of each container.
const ASKS_CONTAINERS: [&str; 3] = [
    "c.?securityContext.?runAsUser.orValue(1000920000) >= 1000920000",
    "!c.?securityContext.?allowPrivilegeEscalation.orValue(true)",
    "c.?securityContext.?capabilities.?drop.orValue([]) == ['ALL']",
];

/// Injected servers are accepted there, and so are the webhook's own pods.
pub fn injected_pods_and_the_webhook_are_accepted(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.opted_in("assigned")?;
    let name = format!("restricted-v2-{}", namespace.name);
    let containers = "(object.spec.containers + object.spec.?initContainers.orValue([]))";
    let each = ASKS_CONTAINERS.iter().map(|asks| format!("{containers}.all(c, {asks})"));
    let asks = ASKS_PODS.iter().map(ToString::to_string).chain(each);
    let checks: Vec<Value> = asks.map(|asks| json!({"expression": asks, "message": "restricted-v2"})).collect();
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace.name}});
    let policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy", "metadata": {"name": name},
        "spec": {"matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector}, "validations": checks},
    });
    let binding = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": name},
        "spec": {"policyName": name, "validationActions": ["Deny"]},
    });
    cluster.kubectl().apply(&format!("{policy}\n---\n{binding}"), &[])?.ok()?;
    let outcome = accepted(cluster, &namespace);
    let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings";
    cluster.kubectl().run(&["delete", kinds, &name], None)?.ok()?;
    outcome
}

fn accepted(cluster: &Cluster, namespace: &Namespace) -> Result<()> {
    let plain = PLAIN.replace("namespace: team, ", "");
    let root = plain.replace("runAsUser: 1000920000", "runAsUser: 1000");
    wait_until("the policy to hold", CONTROLLERS_ACT_WITHIN, || {
        let tried = namespace.kubectl.apply(&root, &["--dry-run=server"])?;
        Ok((!tried.status.success() && tried.stderr.contains("restricted-v2")).then_some(()))
    })?;
    namespace.apply(&plain)?;
    ensure!(is_injected(&namespace.get("pod", "trial-0")?), "not injected");

    let deployment = cluster.installation().objects.iter().find(|object| object["kind"] == "Deployment");
    let deployment = deployment.context("no Deployment in the installation")?;
    let mut pod = deployment["spec"]["template"].clone();
    (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!("webhook"));
    pod["spec"]["serviceAccountName"] = json!("default");
    namespace.apply(&pod.to_string())?;
    Ok(())
}
