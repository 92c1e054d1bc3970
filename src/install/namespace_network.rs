//! What dkron pods need of the network in a namespace whose own policies deny what nobody allows.
//!
//! A pod that any policy selects is denied everything else in that direction. So these are for namespaces that deny already, and
//! people ask for them by name: elsewhere they would cut off whoever uses dkron, or what jobs call.

use serde_json::{Value, json};

use super::accounts::metadata;
use crate::common::names::{label, port};

/// Name servers; those of `OpenShift` listen at the second behind their Service, and most networks look behind Services.
const DNS: [u16; 2] = [53, 5353];

/// What is to be allowed, one policy for each direction and kind of pod: whoever applies those of one direction leaves the other alone.
#[derive(Clone, Debug)]
pub struct Allowed {
    /// What dkron pods take from each other.
    pub ingress: bool,
    /// What they ask of each other, of name servers and of API servers.
    pub egress: Option<ApiServers>,
    /// Port of the wrapper.
    pub wrapper: u16,
}

/// Where API servers are: no pods that a selector could name.
#[derive(Clone, Debug)]
pub struct ApiServers {
    /// Their ports, behind the Service `kubernetes`.
    pub ports: Vec<u16>,
    /// Their addresses as CIDR; none stand for any, since only the operator can know them.
    pub addresses: Vec<String>,
}

/// The policies of one workload namespace.
pub fn policies(namespace: &str, allowed: &Allowed) -> Vec<(&'static str, Value)> {
    let injected = json!({ "matchLabels": { (label::INJECTED): "true" } });
    let servers = json!({ "matchExpressions": [{ "key": label::SERVER_OF, "operator": "Exists" }] });
    let of_all = [tcp(port::DKRON_RPC), tcp(port::DKRON_SERF), udp(port::DKRON_SERF)];
    // Of servers alone: an agent may live in the pod of an application, whose ports are nobody's business.
    let of_servers = [tcp(port::DKRON_HTTP), tcp(allowed.wrapper)];
    let mut policies = Vec::new();
    if allowed.ingress {
        let ingress = |pods: &Value, ports: &[Value]| {
            let rule = json!({ "from": [{ "podSelector": injected }], "ports": ports });
            json!({ "podSelector": pods, "policyTypes": ["Ingress"], "ingress": [rule] })
        };
        policies.push(("dkron-ha-ingress", ingress(&injected, &of_all)));
        policies.push(("dkron-ha-server-ingress", ingress(&servers, &of_servers)));
    }
    if let Some(api_servers) = &allowed.egress {
        let ports = [&of_all[..], &of_servers].concat();
        let name_servers: Vec<Value> = DNS.into_iter().flat_map(|port| [udp(port), tcp(port)]).collect();
        let rules = json!([
            { "to": [{ "podSelector": injected }], "ports": ports },
            { "ports": name_servers },
            to_api_servers(api_servers),
        ]);
        let egress = json!({ "podSelector": injected, "policyTypes": ["Egress"], "egress": rules });
        policies.push(("dkron-ha-egress", egress));
    }
    let object = |(name, spec)| {
        let metadata = metadata(name, namespace);
        (
            name,
            json!({ "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec }),
        )
    };
    policies.into_iter().map(object).collect()
}

/// A port of a policy.
fn tcp(port: u16) -> Value {
    json!({ "protocol": "TCP", "port": port })
}

/// The same for UDP.
fn udp(port: u16) -> Value {
    json!({ "protocol": "UDP", "port": port })
}

fn to_api_servers(api_servers: &ApiServers) -> Value {
    let ports: Vec<Value> = api_servers.ports.iter().copied().map(tcp).collect();
    let blocks: Vec<Value> = api_servers.addresses.iter().map(|cidr| json!({ "ipBlock": { "cidr": cidr } })).collect();
    if blocks.is_empty() { json!({ "ports": ports }) } else { json!({ "to": blocks, "ports": ports }) }
}
