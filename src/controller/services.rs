//! Builds the three Services of a dkron cluster, decides which cluster has a name that several need, and checks a user's
//! own Services. Does no I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::cluster::{Cluster, ServerPorts};
use super::observed::find_by_name;
use crate::common::k8s::leader_service;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{self, SERVICE_PORT_NAMES, label, port};

/// Returns another cluster that has the Service `name`, which `cluster` needs too. A Service stays with the cluster for
/// which it was created. Otherwise the oldest cluster has it.
pub fn find_other_owner<'a>(
    name: &str,
    cluster: &Cluster,
    clusters: &'a [Cluster],
    services: &[Service],
) -> Option<&'a Cluster> {
    let created_for = find_by_name(services, name).and_then(|service| service.metadata.label(label::CLUSTER));
    let claimants = clusters.iter().filter(|other| other.service_names().iter().any(|needed| needed == name));
    let owner = claimants.min_by_key(|other| (Some(&*other.name) != created_for, &other.created_at, &other.name));
    owner.filter(|owner| owner.name != cluster.name)
}

/// The headless Service that gives each server a DNS name. It includes servers that are not ready, because servers must
/// find each other before they can become ready.
pub fn headless_service(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.new_object("v1", "Service", namespace, &cluster.service_name);
    service["spec"] = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": { (label::SERVER_OF): cluster.name },
        "ports": headless_ports(&cluster.all_ports),
    });
    service
}

/// The Service that routes to the current Raft leader.
///
/// The Service selects the pod with the label `dkron-ha.io/leader` even if that pod is not ready, because dkron may
/// still be running in it. When a kubelet has not reported for 50 s, as after an API server outage, Kubernetes marks
/// all pods of its node as not ready.
pub fn leader_service(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.new_object("v1", "Service", namespace, &leader_service::name(&cluster.name));
    service["spec"] = json!({
        "type": "ClusterIP",
        "publishNotReadyAddresses": true,
        "selector": { (label::CLUSTER): cluster.name, (label::LEADER): "true" },
        "ports": leader_ports(cluster.ports),
    });
    service
}

/// The Service through which agents join. It leads to one ready server, which tells the agent about the others.
///
/// The headless Service would not do: it may be the user's own and select other pods too, and DNS caches would keep its
/// addresses, or their absence, for 30 s. An address that has passed to another cluster's pod would merge the clusters.
pub fn join_service(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.new_object("v1", "Service", namespace, &names::join_service(&cluster.name));
    service["spec"] = json!({
        "type": "ClusterIP",
        "selector": { (label::SERVER_OF): cluster.name },
        "ports": [service_port("tcp-serf", port::DKRON_SERF, cluster.ports.serf, "TCP")],
    });
    service
}

/// Says why a user's Service with the name of [`join_service`] may not lead agents to exactly this cluster.
pub fn find_join_problem(service: &Service, cluster: &Cluster) -> Option<String> {
    let spec = service.spec.clone().unwrap_or_default();
    let selects_servers = spec.selector.is_some_and(|selector| selector.get(label::SERVER_OF) == Some(&cluster.name));
    let has_port = spec.ports.iter().flatten().any(|it| it.port == i32::from(port::DKRON_SERF));
    let (selector, port) = (format!("{}={}", label::SERVER_OF, cluster.name), port::DKRON_SERF);
    (!selects_servers || !has_port)
        .then(|| format!("agents join through it, so it must select {selector} on port {port}"))
}

/// A headless Service translates no port. A service mesh only routes traffic between the pods on the ports that it lists.
fn headless_ports(all_ports: &BTreeSet<ServerPorts>) -> Vec<Value> {
    let mut listed = BTreeSet::new();
    let mut ports = Vec::new();
    for (index, &ServerPorts { http, rpc, serf, wrapper }) in all_ports.iter().enumerate() {
        for (name, port) in SERVICE_PORT_NAMES.into_iter().zip([http, rpc, serf, serf, wrapper]) {
            let protocol = if name.starts_with("udp") { "UDP" } else { "TCP" };
            let name = if index == 0 { name.to_owned() } else { format!("{name}-{port}") };
            ports.extend(listed.insert((port, protocol)).then(|| service_port(&name, port, port, protocol)));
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
