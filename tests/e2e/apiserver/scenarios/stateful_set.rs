//! Checks the main use case: a plain StatefulSet of dkron servers is created with `kubectl apply`.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::TOKEN_SECRET;
use dkron_ha::common::names::{annotation, env, injected, label, path};
use serde_json::{Value, json};

use super::samples::SERVERS;
use crate::cluster::Cluster;
use crate::inspect::{ensure_json_eq, env_value, find_named, is_controlled_by, is_untouched, item_names};
use crate::namespace::Namespace;

/// The StatefulSet gets only another `podManagementPolicy`. The StatefulSet controller then creates all three pods, although
/// none becomes ready, and each of them is injected.
pub fn injects_a_plain_set_and_its_pods(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("stateful-set")?;
    let (pods, counts) = cluster.webhook().count_during(|| {
        let applied = namespace.apply(SERVERS)?;
        ensure!(applied.stdout == "statefulset.apps/dkron created\n", "unexpected output: {applied}");
        namespace.wait_for_pods("dkron", 3)
    })?;
    let set = namespace.get("statefulset", "dkron")?;
    ensure!(is_untouched(&set), "dkron-ha has written to the StatefulSet: {set}");
    ensure_set_is_plain(&set).with_context(|| set.to_string())?;
    for (ordinal, pod) in pods.iter().enumerate() {
        ensure!(is_controlled_by(pod, &set), "the StatefulSet does not own this pod: {pod}");
        ensure_pod_is_injected(pod, &namespace, ordinal).with_context(|| pod.to_string())?;
    }
    let patched_on_create = |kind| counts.matching(&[("kind", kind), ("operation", "CREATE"), ("outcome", "patched")]);
    ensure!(patched_on_create("StatefulSet") == 1, "expected 1 patched StatefulSet: {counts}");
    ensure!(patched_on_create("Pod") == 3, "expected 3 patched pods: {counts}");
    // The StatefulSet controller's status updates must not reach the webhook.
    ensure!(counts.matching(&[("operation", "UPDATE")]) == 0, "expected no updates: {counts}");
    Ok(())
}

fn ensure_set_is_plain(set: &Value) -> Result<()> {
    let spec = &set["spec"];
    ensure_json_eq("podManagementPolicy", &spec["podManagementPolicy"], "Parallel")?;
    ensure_json_eq("serviceName", &spec["serviceName"], "dkron-peers")?;

    let template = &spec["template"];
    ensure_json_eq("the grace period", &template["spec"]["terminationGracePeriodSeconds"], 30)?;
    ensure_json_eq("the ServiceAccount", &template["spec"]["serviceAccountName"], Value::Null)?;
    ensure_json_eq("automountServiceAccountToken", &template["spec"]["automountServiceAccountToken"], Value::Null)?;
    // Injection changes containers only in the pods, never in the StatefulSet's pod template.
    ensure_json_eq("the list of containers", &json!(item_names(&template["spec"]["containers"])), json!(["dkron"]))?;
    ensure_json_eq("the command", &template["spec"]["containers"][0]["command"], Value::Null)
}

fn ensure_pod_is_injected(pod: &Value, namespace: &Namespace, ordinal: usize) -> Result<()> {
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    let name = format!("dkron-{ordinal}");
    ensure_json_eq("the name", &metadata["name"], name.as_str())?;
    ensure_json_eq("status.conditions", &pod["status"]["conditions"], Value::Null)?;
    ensure_json_eq("the server-of label", &metadata["labels"][label::SERVER_OF], "dkron")?;
    ensure_json_eq("the hostname", &spec["hostname"], name)?;
    ensure_json_eq("the subdomain", &spec["subdomain"], "dkron-peers")?;
    ensure_json_eq("the grace period", &spec["terminationGracePeriodSeconds"], 300)?;

    let container = find_named(&spec["containers"], "dkron");
    ensure_json_eq("the command", &container["command"], json!([path::WRAPPER, "run", "--", "/usr/local/bin/dkron"]))?;
    ensure_json_eq("the argument list", &container["args"], json!(["agent", "--server", "--data-dir=/dkron.data"]))?;
    let peer = |ordinal| format!("dkron-{ordinal}.dkron-peers.{}.svc", namespace.name);
    ensure_json_eq("the peer list", env_value(container, env::PEERS), [peer(0), peer(1), peer(2)].join(","))?;
    ensure_json_eq("the initial cluster size", env_value(container, env::INITIAL_CLUSTER_SIZE), "3")?;
    ensure_json_eq("the cluster name", env_value(container, env::CLUSTER), "dkron")?;
    ensure_json_eq("the role", env_value(container, env::ROLE), "server")?;
    ensure_json_eq("the storage type", env_value(container, env::STORAGE), "persistent")?;
    ensure_json_eq("the readiness probe's path", &container["readinessProbe"]["httpGet"]["path"], path::PROBE_READY)?;

    let init_containers = &spec["initContainers"];
    let expected_names = json!([injected::INSTALL_CONTAINER, injected::SIDECAR_CONTAINER]);
    ensure_json_eq("the list of init containers", &json!(item_names(init_containers)), expected_names)?;
    let sidecar = find_named(init_containers, injected::SIDECAR_CONTAINER);
    ensure_json_eq("the sidecar's restart policy", &sidecar["restartPolicy"], "Always")?;
    ensure_only_sidecar_has_our_token(pod)?;

    let status = metadata["annotations"][annotation::STATUS].as_str().context("the pod has no status annotation")?;
    let status: Value = serde_json::from_str(status).context("parsing the status annotation")?;
    ensure_json_eq("the status annotation's container", &status["container"], "dkron")?;
    ensure_json_eq("the status annotation's version", &status["version"], env!("CARGO_PKG_VERSION"))
}

/// Fails unless the sidecar is the only container of a server pod that has the token of `dkron-ha-server`. dkron must not
/// have it, because it runs users' jobs.
pub fn ensure_only_sidecar_has_our_token(pod: &Value) -> Result<()> {
    ensure_dkron_keeps_the_default_account(pod)?;
    let spec = &pod["spec"];
    let sources = &find_named(&spec["volumes"], injected::TOKEN_VOLUME)["projected"]["sources"];
    ensure_json_eq("the token's Secret", &sources[0]["secret"]["name"], TOKEN_SECRET)?;
    ensure_json_eq("whether the token is optional", &sources[0]["secret"]["optional"], true)?;
    for list in ["containers", "initContainers"] {
        for container in spec[list].as_array().into_iter().flatten() {
            let name = &container["name"];
            if name == injected::SIDECAR_CONTAINER {
                let volumes = token_volumes(container);
                ensure!(volumes == [injected::TOKEN_VOLUME], "the sidecar mounts the tokens {volumes:?}");
            } else {
                let volumes = item_names(&container["volumeMounts"]);
                ensure!(!volumes.contains(&injected::TOKEN_VOLUME), "container {name} mounts the sidecar's token");
            }
        }
    }
    Ok(())
}

/// Fails unless a pod whose manifest names no ServiceAccount has the account and the token that Kubernetes gives it.
pub fn ensure_dkron_keeps_the_default_account(pod: &Value) -> Result<()> {
    let spec = &pod["spec"];
    ensure_json_eq("the ServiceAccount", &spec["serviceAccountName"], "default")?;
    ensure_json_eq("the deprecated field serviceAccount", &spec["serviceAccount"], "default")?;
    ensure_json_eq("automountServiceAccountToken", &spec["automountServiceAccountToken"], Value::Null)?;
    let volumes = token_volumes(find_named(&spec["containers"], "dkron"));
    ensure!(
        matches!(volumes[..], [name] if name.starts_with("kube-api-access")),
        "dkron mounts the tokens {volumes:?}, expected only the automounted one"
    );
    Ok(())
}

/// The names of the volumes that a container mounts where Kubernetes clients look for a token.
fn token_volumes(container: &Value) -> Vec<&str> {
    let mounts = container["volumeMounts"].as_array().into_iter().flatten();
    mounts
        .filter(|mount| mount["mountPath"] == path::SERVICE_ACCOUNT_DIR)
        .filter_map(|it| it["name"].as_str())
        .collect()
}
