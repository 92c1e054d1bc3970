//! Network policies that let dkron pods work in a namespace that denies traffic by default.
//!
//! Once any policy selects a pod, all other traffic in that direction is denied. In a namespace without a default deny,
//! these policies would therefore cut off dkron's clients and the services that its jobs call. That is why they are
//! only generated on request.

use serde_json::{Value, json};

use super::accounts::metadata;
use crate::common::names::{label, port};

/// The ports to allow for DNS. 5353 is included because `OpenShift`'s DNS pods listen on it, and most network plugins
/// match the pod's port rather than the Service's.
const DNS_PORTS: [u16; 2] = [53, 5353];

/// The traffic to allow. Each direction gets separate policies, so applying the policies for ingress leaves egress
/// unrestricted, and vice versa.
#[derive(Clone, Debug)]
pub struct AllowedTraffic {
    /// Whether to allow dkron pods to accept connections from each other.
    pub ingress: bool,
    /// If set, allows dkron pods to connect to each other, to DNS and to these API servers.
    pub egress: Option<ApiServers>,
    pub wrapper_port: u16,
}

/// The addresses and ports of the Kubernetes API servers. A policy must list them, because a pod selector cannot match
/// API servers.
#[derive(Clone, Debug)]
pub struct ApiServers {
    /// The target ports of the Service `kubernetes`.
    pub ports: Vec<u16>,
    /// The address ranges of the API servers. If empty, any address is allowed, because only the cluster's operator
    /// knows the addresses.
    pub cidrs: Vec<String>,
}

/// Builds the policies for one namespace that runs dkron, each paired with its name.
pub fn network_policies(namespace: &str, allowed: &AllowedTraffic) -> Vec<(&'static str, Value)> {
    let injected_pods = json!({ "matchLabels": { (label::INJECTED): "true" } });
    let server_pods = json!({ "matchExpressions": [{ "key": label::SERVER_OF, "operator": "Exists" }] });
    let common_ports = [tcp(port::DKRON_RPC), tcp(port::DKRON_SERF), udp(port::DKRON_SERF)];
    // dkron's HTTP port is only opened on server pods, because an agent may share its pod with an application that uses
    // the same port number. The wrapper's port on an agent is only opened to the servers, whose sidecars ask it about
    // job runs.
    let server_ports = [tcp(port::DKRON_HTTP), tcp(allowed.wrapper_port)];
    let mut specs = Vec::new();
    if allowed.ingress {
        let rule = |from: &Value, ports: &[Value]| json!({ "from": [{ "podSelector": from }], "ports": ports });
        let ingress = |selector: &Value, rules: &[Value]| json!({ "podSelector": selector, "policyTypes": ["Ingress"], "ingress": rules });
        let common_rules = [rule(&injected_pods, &common_ports), rule(&server_pods, &[tcp(allowed.wrapper_port)])];
        specs.push(("dkron-ha-ingress", ingress(&injected_pods, &common_rules)));
        specs.push(("dkron-ha-server-ingress", ingress(&server_pods, &[rule(&injected_pods, &server_ports)])));
    }
    if let Some(api_servers) = &allowed.egress {
        let dkron_ports = [&common_ports[..], &server_ports].concat();
        let dns_ports: Vec<Value> = DNS_PORTS.into_iter().flat_map(|port| [udp(port), tcp(port)]).collect();
        let rules = json!([
            { "to": [{ "podSelector": injected_pods }], "ports": dkron_ports },
            { "ports": dns_ports },
            api_server_egress_rule(api_servers),
        ]);
        let egress = json!({ "podSelector": injected_pods, "policyTypes": ["Egress"], "egress": rules });
        specs.push(("dkron-ha-egress", egress));
    }
    specs.into_iter().map(|(name, spec)| (name, network_policy(name, namespace, &spec))).collect()
}

fn network_policy(name: &str, namespace: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(name, namespace),
        "spec": spec,
    })
}

fn tcp(port: u16) -> Value {
    json!({ "protocol": "TCP", "port": port })
}

fn udp(port: u16) -> Value {
    json!({ "protocol": "UDP", "port": port })
}

fn api_server_egress_rule(api_servers: &ApiServers) -> Value {
    let ports: Vec<Value> = api_servers.ports.iter().copied().map(tcp).collect();
    let blocks: Vec<Value> = api_servers.cidrs.iter().map(|cidr| json!({ "ipBlock": { "cidr": cidr } })).collect();
    if blocks.is_empty() { json!({ "ports": ports }) } else { json!({ "to": blocks, "ports": ports }) }
}
