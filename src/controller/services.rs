//! The Services of a cluster, and what is wrong with one that somebody else made. Pure.

use serde_json::{Value, json};

use super::cluster::Cluster;
use crate::common::names::{label, port};

/// Name of the Service that leads to the leader.
pub fn leader_name(cluster: &str) -> String {
    format!("{cluster}-leader")
}

/// Gives the servers their names, also while they are not ready: they have to find each other before.
pub fn peers(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.object("v1", "Service", namespace, &cluster.service);
    service["spec"] = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": { (label::SERVER_OF): cluster.name },
        "ports": ports(cluster),
    });
    service
}

/// Leads people and programs to the leader, whoever that is. The label alone says who: Kubernetes calls every pod of a node "not ready" whose
/// kubelet has been silent for 50 s, as after an outage of the API server, while dkron goes on.
pub fn leader(namespace: &str, cluster: &Cluster) -> Value {
    let mut service = cluster.object("v1", "Service", namespace, &leader_name(&cluster.name));
    service["spec"] = json!({
        "type": "ClusterIP",
        "publishNotReadyAddresses": true,
        "selector": { (label::CLUSTER): cluster.name, (label::LEADER): "true" },
        "ports": ports(cluster),
    });
    service
}

fn ports(cluster: &Cluster) -> Value {
    json!([
        { "name": "http", "port": port::DKRON_HTTP, "targetPort": cluster.http_port, "protocol": "TCP" },
        { "name": "rpc", "port": port::DKRON_RPC, "targetPort": port::DKRON_RPC, "protocol": "TCP" },
    ])
}

/// Why somebody's Service cannot give the servers their names, each reason with its mend. Without a selector its addresses are
/// somebody's own business.
pub fn faults(service: &Value, cluster: &Cluster) -> Vec<String> {
    let spec = &service["spec"];
    let mut faults = Vec::new();
    if spec["clusterIP"] != "None" {
        faults.push("it is not headless: make it anew with clusterIP: None".into());
    }
    if spec["publishNotReadyAddresses"] != true {
        faults.push("servers that are not ready have no name: set publishNotReadyAddresses: true".into());
    }
    let selector = spec["selector"].as_object().into_iter().flatten();
    let selector = selector.filter_map(|(key, value)| Some((key, value.as_str()?)));
    let missed = selector.filter(|(key, value)| cluster.labels.get(*key).is_none_or(|label| label != value));
    let missed: Vec<String> = missed.map(|(key, value)| format!("{key}={value}")).collect();
    if !missed.is_empty() {
        faults.push(format!("its selector asks for {}, which the servers do not carry", missed.join(", ")));
    }
    faults
}
