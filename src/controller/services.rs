//! Builds the headless Service and the leader Service of a dkron cluster, and checks a user's own headless Service.
//! Does no I/O.

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::cluster::{Cluster, ServerPorts};
use crate::common::names::{label, port};

/// The name of the Service that routes to a cluster's Raft leader.
pub fn leader_service_name(cluster: &str) -> String {
    format!("{cluster}-leader")
}

/// The headless Service that gives each server a DNS name. It includes servers that are not ready, because servers must
/// find each other before they can become ready.
pub fn headless_service(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.new_object("v1", "Service", namespace, &cluster.service_name);
    service["spec"] = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": { (label::SERVER_OF): cluster.name },
        "ports": headless_ports(cluster.ports),
    });
    service
}

/// The Service that routes to the current Raft leader.
///
/// The Service selects the pod with the label `dkron-ha.io/leader` even if that pod is not ready, because dkron may
/// still be running in it. When a kubelet has not reported for 50 s, as after an API server outage, Kubernetes marks
/// all pods of its node as not ready.
pub fn leader_service(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.new_object("v1", "Service", namespace, &leader_service_name(&cluster.name));
    service["spec"] = json!({
        "type": "ClusterIP",
        "publishNotReadyAddresses": true,
        "selector": { (label::CLUSTER): cluster.name, (label::LEADER): "true" },
        "ports": leader_ports(cluster.ports),
    });
    service
}

/// A headless Service translates no port. A service mesh only routes traffic between the pods on the ports that it lists.
fn headless_ports(ServerPorts { http, rpc, serf, wrapper }: ServerPorts) -> [Value; 5] {
    [
        service_port("http", http, http, "TCP"),
        service_port("rpc", rpc, rpc, "TCP"),
        service_port("tcp-serf", serf, serf, "TCP"),
        service_port("udp-serf", serf, serf, "UDP"),
        service_port("tcp-wrapper", wrapper, wrapper, "TCP"),
    ]
}

/// Clients always use dkron's default ports, whichever the servers listen on.
fn leader_ports(ports: ServerPorts) -> [Value; 2] {
    [service_port("http", port::DKRON_HTTP, ports.http, "TCP"), service_port("rpc", port::DKRON_RPC, ports.rpc, "TCP")]
}

fn service_port(name: &str, port: u16, target_port: u16, protocol: &str) -> Value {
    json!({ "name": name, "port": port, "targetPort": target_port, "protocol": protocol })
}

/// Lists the reasons why a user's Service cannot give the servers their DNS names, with advice on how to fix them.
///
/// A missing selector is not a problem, because the user then manages the endpoints.
pub fn find_problems(service: &Service, cluster: &Cluster) -> Vec<String> {
    let spec = service.spec.clone().unwrap_or_default();
    let mut problems = Vec::new();
    if spec.cluster_ip.as_deref() != Some("None") {
        problems.push("it is not headless (recreate it with clusterIP: None)".into());
    }
    if spec.publish_not_ready_addresses != Some(true) {
        problems.push("it omits servers that are not ready (set publishNotReadyAddresses: true)".into());
    }
    let unmatched: Vec<String> = (spec.selector.iter().flatten())
        .filter(|(key, value)| cluster.pod_labels.get(*key) != Some(value))
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    if !unmatched.is_empty() {
        problems.push(format!("its selector requires {}, which the server pods do not have", unmatched.join(", ")));
    }
    problems
}
