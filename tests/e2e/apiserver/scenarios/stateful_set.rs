//! Checks the main use case: a plain StatefulSet of dkron servers is created with `kubectl apply`.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::SERVER_ACCOUNT;
use dkron_ha::common::names::{annotation, env, injected, label, path};
use serde_json::{Value, json};

use super::samples::SERVERS;
use crate::cluster::Cluster;
use crate::look::{is_controlled_by, named, names, same, variable};
use crate::namespace::Namespace;

/// The StatefulSet is injected when it is created. The StatefulSet controller then creates all three pods, although
/// none becomes ready, and each of them is injected too.
pub fn injects_a_plain_set_and_its_pods(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.opted_in("stateful-set")?;
    let (pods, counts) = cluster.webhook().counting(|| {
        let applied = namespace.apply(SERVERS)?;
        ensure!(applied.stdout == "statefulset.apps/dkron created\n", "unexpected output: {applied}");
        namespace.pods("dkron", 3)
    })?;
    let set = namespace.get("statefulset", "dkron")?;
    ensure_set_is_injected(&set).with_context(|| set.to_string())?;
    for (ordinal, pod) in pods.iter().enumerate() {
        ensure!(is_controlled_by(pod, &set), "the StatefulSet does not own this pod: {pod}");
        ensure_pod_is_injected(pod, &namespace, ordinal).with_context(|| pod.to_string())?;
    }
    let patched_on_create = |kind| counts.with(&[("kind", kind), ("operation", "CREATE"), ("outcome", "patched")]);
    ensure!(patched_on_create("StatefulSet") == 1, "expected 1 patched StatefulSet: {counts}");
    ensure!(patched_on_create("Pod") == 3, "expected 3 patched pods: {counts}");
    // The StatefulSet controller's status updates must not reach the webhook.
    ensure!(counts.with(&[("operation", "UPDATE")]) == 0, "expected no updates: {counts}");
    Ok(())
}

fn ensure_set_is_injected(set: &Value) -> Result<()> {
    let spec = &set["spec"];
    same("metadata.labels", &set["metadata"]["labels"], json!({"app": "dkron", label::INJECTED: "true"}))?;
    same("podManagementPolicy", &spec["podManagementPolicy"], "Parallel")?;
    same("serviceName", &spec["serviceName"], "dkron-peers")?;

    let template = &spec["template"];
    let labels = json!({
        "app": "dkron", label::INJECTED: "true", label::CLUSTER: "dkron", label::SERVER_OF: "dkron",
    });
    same("template.metadata.labels", &template["metadata"]["labels"], labels)?;
    let annotations = json!({
        annotation::GRACE: "300", annotation::INITIAL_CLUSTER_SIZE: "3", annotation::ORDINALS_START: "0",
        annotation::DEFAULTS: "2",
    });
    same("template.metadata.annotations", &template["metadata"]["annotations"], annotations)?;
    same("the grace period", &template["spec"]["terminationGracePeriodSeconds"], 300)?;
    same("the ServiceAccount", &template["spec"]["serviceAccountName"], SERVER_ACCOUNT)?;
    same("automountServiceAccountToken", &template["spec"]["automountServiceAccountToken"], false)?;
    // Containers are changed only in the pods, never in the template.
    same("the list of containers", &json!(names(&template["spec"]["containers"])), json!(["dkron"]))?;
    same("the command", &template["spec"]["containers"][0]["command"], Value::Null)
}

fn ensure_pod_is_injected(pod: &Value, namespace: &Namespace, ordinal: usize) -> Result<()> {
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    let name = format!("dkron-{ordinal}");
    same("the name", &metadata["name"], name.as_str())?;
    same("status.conditions", &pod["status"]["conditions"], Value::Null)?;
    same("the server-of label", &metadata["labels"][label::SERVER_OF], "dkron")?;
    same("the hostname", &spec["hostname"], name)?;
    same("the subdomain", &spec["subdomain"], "dkron-peers")?;
    same("the grace period", &spec["terminationGracePeriodSeconds"], 300)?;

    let container = named(&spec["containers"], "dkron");
    same("the command", &container["command"], json!([path::WRAPPER, "run", "--", "/usr/local/bin/dkron"]))?;
    same("the argument list", &container["args"], json!(["agent", "--server", "--data-dir=/dkron.data"]))?;
    let peer = |ordinal| format!("dkron-{ordinal}.dkron-peers.{}.svc", namespace.name);
    same("the peer list", variable(container, env::PEERS), [peer(0), peer(1), peer(2)].join(","))?;
    same("the initial cluster size", variable(container, env::INITIAL_CLUSTER_SIZE), "3")?;
    same("the cluster name", variable(container, env::CLUSTER), "dkron")?;
    same("the role", variable(container, env::ROLE), "server")?;
    same("the storage type", variable(container, env::STORAGE), "persistent")?;
    same("the readiness probe's path", &container["readinessProbe"]["httpGet"]["path"], path::PROBE_READY)?;

    let init_containers = &spec["initContainers"];
    let expected_names = json!([injected::INSTALL, injected::LABEL_UPDATER]);
    same("the list of init containers", &json!(names(init_containers)), expected_names)?;
    let sidecar = named(init_containers, injected::LABEL_UPDATER);
    same("the sidecar's restart policy", &sidecar["restartPolicy"], "Always")?;
    ensure_only_sidecar_has_token(pod)?;

    let status = metadata["annotations"][annotation::STATUS].as_str().context("the pod has no status annotation")?;
    let status: Value = serde_json::from_str(status).context("parsing the status annotation")?;
    same("the status annotation's container", &status["container"], "dkron")?;
    same("the status annotation's version", &status["version"], env!("CARGO_PKG_VERSION"))
}

/// Fails unless the sidecar is the only container of a server pod that mounts a ServiceAccount token. dkron must not
/// have one, because it runs users' jobs.
pub fn ensure_only_sidecar_has_token(pod: &Value) -> Result<()> {
    let spec = &pod["spec"];
    same("the ServiceAccount", &spec["serviceAccountName"], SERVER_ACCOUNT)?;
    same("the deprecated field serviceAccount", &spec["serviceAccount"], SERVER_ACCOUNT)?;
    same("automountServiceAccountToken", &spec["automountServiceAccountToken"], false)?;
    let automounted: Vec<_> =
        names(&spec["volumes"]).into_iter().filter(|name| name.starts_with("kube-api-access")).collect();
    ensure!(automounted.is_empty(), "the pod still has an automounted token volume: {automounted:?}");
    for list in ["containers", "initContainers"] {
        for container in spec[list].as_array().into_iter().flatten() {
            let name = &container["name"];
            let mounts = container["volumeMounts"].as_array().into_iter().flatten();
            let token_mounts = mounts.filter(|mount| mount["mountPath"] == path::SERVICE_ACCOUNT);
            let volumes: Vec<_> = token_mounts.map(|mount| &mount["name"]).collect();
            let expected: &[&str] = if name == injected::LABEL_UPDATER { &[injected::TOKEN_VOLUME] } else { &[] };
            ensure!(volumes == expected, "container {name} mounts the tokens {volumes:?}, expected {expected:?}");
        }
    }
    Ok(())
}
