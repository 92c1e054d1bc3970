//! Builds the three Services and the PodDisruptionBudget of a cluster.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{Cluster, ServerPorts};
use crate::common::k8s::leader_service;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::{self, SERVICE_PORT_NAMES, env, label, port};

/// Returns the four objects as JSON.
pub fn all(namespace: &str, cluster: &Cluster<'_>) -> Vec<Value> {
    [headless_service, leader_service, join_service, budget].iter().map(|build| build(namespace, cluster)).collect()
}

/// Returns the JSON skeleton of a Kubernetes object that belongs to a cluster. The caller adds the spec.
///
/// The object is garbage collected with the cluster's StatefulSet. That of bare pods has no owner, because it must outlive
/// each single pod.
fn new_object(cluster: &Cluster<'_>, api_version: &str, kind: &str, namespace: &str, name: &str) -> Value {
    let labels = json!({ (label::CLUSTER): cluster.name });
    let mut metadata = json!({ "name": name, "namespace": namespace, "labels": labels });
    if let Some(uid) = cluster.set().and_then(|set| set.object.metadata.uid.as_ref()) {
        let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": cluster.name, "uid": uid });
        metadata["ownerReferences"] = json!([owner]);
    }
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata })
}

/// The headless Service that gives each server a DNS name. It includes servers that are not ready, because servers must
/// find each other before they can become ready.
pub fn headless_service(namespace: &str, cluster: &Cluster<'_>) -> Value {
    let mut service = new_object(cluster, "v1", "Service", namespace, cluster.service_name());
    service["spec"] = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": { (label::SERVER_OF): cluster.name },
        "ports": headless_ports(&cluster.all_ports()),
    });
    service
}

/// The Service that routes to the current Raft leader.
///
/// The Service selects the pod with the label `dkron-ha.io/leader` even if that pod is not ready, because dkron may
/// still be running in it. When a kubelet has not reported for 50 s, as after an API server outage, Kubernetes marks
/// all pods of its node as not ready.
pub fn leader_service(namespace: &str, cluster: &Cluster<'_>) -> Value {
    let mut service = new_object(cluster, "v1", "Service", namespace, &leader_service::name(cluster.name));
    service["spec"] = json!({
        "type": "ClusterIP",
        "publishNotReadyAddresses": true,
        "selector": { (label::CLUSTER): cluster.name, (label::LEADER): "true" },
        "ports": leader_ports(cluster.ports()),
    });
    service
}

/// The Service through which agents join. It leads to one ready server, which tells the agent about the others.
///
/// The headless Service would not do: it may be the user's own and select other pods too, and DNS caches would keep its
/// addresses, or their absence, for 30 s. An address that has passed to another cluster's pod would merge the clusters.
pub fn join_service(namespace: &str, cluster: &Cluster<'_>) -> Value {
    let mut service = new_object(cluster, "v1", "Service", namespace, &names::join_service(cluster.name));
    service["spec"] = json!({
        "type": "ClusterIP",
        "selector": { (label::SERVER_OF): cluster.name },
        "ports": [service_port("tcp-serf", port::DKRON_SERF, cluster.ports().serf, "TCP")],
    });
    service
}

/// Lists every port on which a server listens, each once. A headless Service translates no port, and a service mesh
/// only routes traffic between the pods on the ports that it lists.
fn headless_ports(all_ports: &BTreeSet<ServerPorts>) -> Vec<Value> {
    let mut listed = BTreeSet::new();
    let mut ports = Vec::new();
    for (index, &ServerPorts { http, rpc, serf, wrapper }) in all_ports.iter().enumerate() {
        for (name, port) in SERVICE_PORT_NAMES.into_iter().zip([http, rpc, serf, serf, wrapper]) {
            let protocol = if name.starts_with("udp") { "UDP" } else { "TCP" };
            // Servers have different ports during a rollout that changes them, and the names must stay unique.
            let name = if index == 0 { name.to_owned() } else { format!("{name}-{port}") };
            if listed.insert((port, protocol)) {
                ports.push(service_port(&name, port, port, protocol));
            }
        }
    }
    ports
}

/// Clients always use dkron's default ports, whichever the servers listen on.
fn leader_ports(ports: ServerPorts) -> [Value; 2] {
    [service_port("http", port::DKRON_HTTP, ports.http, "TCP"), service_port("rpc", port::DKRON_RPC, ports.rpc, "TCP")]
}

fn service_port(name: &str, port: u16, target_port: u16, protocol: &str) -> Value {
    json!({ "name": name, "port": port, "targetPort": target_port, "protocol": protocol })
}

/// The name of a cluster's budget. Up to 0.4.0 it was the cluster's own name, which a team would choose for theirs. No
/// cluster's name has a dot, so this is never the old name of another cluster's budget.
pub fn budget_name(cluster: &str) -> String {
    format!("{cluster}.dkron-ha")
}

/// A PodDisruptionBudget that allows one server to be unavailable. A server that is not ready can always be evicted.
pub fn budget(namespace: &str, cluster: &Cluster<'_>) -> Value {
    let mut budget = new_object(cluster, "policy/v1", "PodDisruptionBudget", namespace, &budget_name(cluster.name));
    budget["spec"] = json!({
        "selector": { "matchLabels": { (label::SERVER_OF): cluster.name } },
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    });
    if cluster.set().is_some() {
        budget["spec"]["maxUnavailable"] = 1.into();
    } else {
        // For `maxUnavailable`, Kubernetes needs the replica count of the pods' owner, and bare pods have no owner.
        let size = cluster.injected_servers().map(min_cluster_size).max().unwrap_or(1);
        budget["spec"]["minAvailable"] = size.saturating_sub(1).into();
    }
    budget
}

/// The minimum cluster size that a bare pod implies: its `INITIAL_CLUSTER_SIZE`, or the ordinal in its name plus one,
/// whichever is larger.
fn min_cluster_size(pod: &Pod) -> u32 {
    let initial_size = pod.variable(env::INITIAL_CLUSTER_SIZE).and_then(|size| size.parse().ok());
    initial_size.max(pod.numbered_name().map(|name| name.ordinal.saturating_add(1))).unwrap_or(1)
}
