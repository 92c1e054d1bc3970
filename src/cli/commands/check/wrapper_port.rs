//! Finds the objects that keep a cluster's servers from reaching the other wrappers. Plain dkron does not use that
//! port, so a `NetworkPolicy` or Service that was written for dkron lacks it. Does no I/O.

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::Fault;
use crate::clusters::Cluster;
use crate::common::diagnostics::WRAPPER_PORT_BLOCKED;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::selector::{Labels, selects};
use crate::common::names::env;

/// The container that Istio adds to a pod.
const ISTIO_PROXY: &str = "istio-proxy";

/// The objects of the cluster's namespace.
pub struct Network<'a> {
    pub namespace: &'a str,
    pub namespace_labels: Labels,
    pub policies: &'a [NetworkPolicy],
    pub services: &'a [Service],
    pub pods: &'a [Pod],
}

#[derive(Clone, Copy, Debug)]
enum PolicyDirection {
    Ingress,
    Egress,
}

/// An ingress or egress rule. An empty list allows everything.
struct Rule<'a> {
    peers: &'a [NetworkPolicyPeer],
    ports: &'a [NetworkPolicyPort],
}

/// The pods whose wrappers the servers have to reach.
struct Target<'a> {
    labels: &'a Labels,
    pods: Vec<&'a Pod>,
    /// What a message calls this traffic.
    route: &'a str,
}

impl Target<'_> {
    fn has_port(&self, name: &str, number: u16) -> bool {
        let containers = self.pods.iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        ports.any(|port| port.name.as_deref() == Some(name) && port.container_port == i32::from(number))
    }
}

impl Network<'_> {
    /// Finds the policies, and the setting of an Istio mesh, that block the port between the servers.
    pub fn faults(&self, cluster: &Cluster<'_>) -> Vec<Fault> {
        let target = Target {
            labels: &cluster.pod_labels(),
            pods: cluster.injected_servers().collect(),
            route: "between the servers",
        };
        self.policy_faults(cluster, &target).chain(self.mesh_fault(cluster)).collect()
    }

    /// Finds the policies that block the port from the servers to an agent. The leader's sidecar asks the agents'
    /// wrappers which runs have started. Only the first blocked agent is reported.
    pub fn agent_faults(&self, cluster: &Cluster<'_>) -> Vec<Fault> {
        let is_agent = |pod: &&Pod| {
            pod.metadata.server_of().is_none()
                && pod.variable(env::CLUSTER) == Some(cluster.name)
                && pod.variable(env::REPORT_RUNS) != Some("false")
        };
        let faults = |pod: &Pod| {
            let route = &format!("from the servers to the agent {}", pod.metadata.name());
            let labels = &pod.metadata.labels.clone().unwrap_or_default();
            self.policy_faults(cluster, &Target { labels, pods: vec![pod], route }).collect::<Vec<_>>()
        };
        self.pods.iter().filter(is_agent).map(faults).find(|faults| !faults.is_empty()).unwrap_or_default()
    }

    fn policy_faults(&self, cluster: &Cluster<'_>, target: &Target<'_>) -> impl Iterator<Item = Fault> {
        [PolicyDirection::Ingress, PolicyDirection::Egress]
            .into_iter()
            .filter_map(|direction| self.policy_fault(cluster, target, direction))
    }

    /// Policies add up: once any selects a pod, one of them must allow the port.
    fn policy_fault(&self, cluster: &Cluster<'_>, target: &Target<'_>, direction: PolicyDirection) -> Option<Fault> {
        let port = cluster.ports().wrapper;
        let servers = &cluster.pod_labels();
        let [selected, peer] = match direction {
            PolicyDirection::Ingress => [target.labels, servers],
            PolicyDirection::Egress => [servers, target.labels],
        };
        let mut first_policy = None;
        for policy in self.policies {
            let spec = policy.spec.as_ref().filter(|spec| selects(spec.pod_selector.as_ref(), selected));
            let Some(rules) = spec.and_then(|spec| rules(spec, direction)) else { continue };
            if rules.iter().any(|rule| self.allows(rule, peer, target, port)) {
                return None;
            }
            first_policy.get_or_insert(policy.metadata.name());
        }
        let name = first_policy?;
        let problem = format!(
            "NetworkPolicy {name} has no {direction:?} rule for TCP port {port} {} of {}",
            target.route, cluster.name
        );
        let fix = format!("kubectl -n {} edit networkpolicy {name}  # allow TCP port {port}", self.namespace);
        Some(Fault::new(WRAPPER_PORT_BLOCKED, problem, fix))
    }

    fn allows(&self, rule: &Rule<'_>, peer_labels: &Labels, target: &Target<'_>, number: u16) -> bool {
        // An `ipBlock` has neither selector, and is assumed to cover the pods.
        let is_peer = |peer: &NetworkPolicyPeer| {
            selects(peer.pod_selector.as_ref(), peer_labels)
                && selects(peer.namespace_selector.as_ref(), &self.namespace_labels)
        };
        let is_wrapper_port = |port: &NetworkPolicyPort| {
            let has_number = match port.port {
                None => true,
                Some(IntOrString::Int(first)) => (first..=port.end_port.unwrap_or(first)).contains(&number.into()),
                Some(IntOrString::String(ref name)) => target.has_port(name, number),
            };
            has_number && port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
        };
        (rule.peers.is_empty() || rule.peers.iter().any(is_peer))
            && (rule.ports.is_empty() || rule.ports.iter().any(is_wrapper_port))
    }

    /// Istio only uses mutual TLS between pods on the ports that their headless Service lists.
    fn mesh_fault(&self, cluster: &Cluster<'_>) -> Option<Fault> {
        let is_meshed =
            cluster.injected_servers().flat_map(Pod::all_containers).any(|container| container.name == ISTIO_PROXY);
        if !is_meshed {
            return None;
        }
        let name = cluster.service_name();
        let service = find_by_name(self.services, name)?;
        let port = cluster.ports().wrapper;
        let mut listed = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        if listed.any(|listed| listed.port == i32::from(port)) {
            return None;
        }
        let problem = format!("the servers run in an Istio mesh, but Service {name} does not list port {port}");
        let fix = format!("kubectl -n {} edit service {name}  # add port {port} as tcp-wrapper", self.namespace);
        Some(Fault::new(WRAPPER_PORT_BLOCKED, problem, fix))
    }
}

/// Returns the rules for one direction, or `None` if the policy does not restrict that direction.
fn rules(spec: &NetworkPolicySpec, direction: PolicyDirection) -> Option<Vec<Rule<'_>>> {
    // The API server fills in `policyTypes` if the manifest has none.
    spec.policy_types.iter().flatten().find(|name| **name == format!("{direction:?}"))?;
    Some(match direction {
        PolicyDirection::Ingress => {
            spec.ingress.iter().flatten().map(|rule| Rule::new(rule.from.as_deref(), rule.ports.as_deref())).collect()
        }
        PolicyDirection::Egress => {
            spec.egress.iter().flatten().map(|rule| Rule::new(rule.to.as_deref(), rule.ports.as_deref())).collect()
        }
    })
}

impl<'a> Rule<'a> {
    fn new(peers: Option<&'a [NetworkPolicyPeer]>, ports: Option<&'a [NetworkPolicyPort]>) -> Self {
        Self { peers: peers.unwrap_or_default(), ports: ports.unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::cli::cluster::select::find_clusters;
    use crate::clusters::NamespaceObjects;
    use crate::common::names::label;

    fn problems(policy_specs: &[Value], containers: &Value, service_port: u16) -> Vec<String> {
        let metadata =
            json!({"name": "cron-0", "labels": {"app": "cron", label::INJECTED: "true", label::SERVER_OF: "cron"}});
        let pods = vec![from_value(json!({"metadata": metadata, "spec": {"containers": containers}})).unwrap()];
        let policy = |spec| from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
        let policies: Vec<_> = policy_specs.iter().map(policy).collect();
        let service = json!({"metadata": {"name": "cron"}, "spec": {"ports": [{"port": service_port}]}});
        let services = [from_value(service).unwrap()];
        let objects = NamespaceObjects { is_opted_in: true, sets: &[], pods: &pods };
        let namespace_labels = Labels::new();
        let network =
            Network { namespace: "n", namespace_labels, policies: &policies, services: &services, pods: &pods };
        network.faults(&find_clusters(objects)[0]).into_iter().map(|fault| fault.problem).collect()
    }

    fn ingress(app: &str, rule: &Value) -> Value {
        json!({"podSelector": {"matchLabels": {"app": app}}, "policyTypes": ["Ingress"], "ingress": [rule]})
    }

    #[test]
    fn some_policy_must_allow_the_port_between_the_servers() {
        let dkron_only = ingress("cron", &json!({"ports": [{"port": 8080}, {"port": 8946}]}));
        let from = |app| json!({"from": [{"podSelector": {"matchLabels": {"app": app}}}]});
        let cases = [
            (vec![], false),
            (vec![dkron_only.clone()], true),
            (vec![ingress("other", &json!({"ports": [{"port": 80}]}))], false),
            (vec![dkron_only.clone(), ingress("cron", &json!({"ports": [{"port": 8946, "endPort": 8948}]}))], false),
            (vec![ingress("cron", &json!({"ports": [{"port": 8947, "protocol": "UDP"}]}))], true),
            (vec![dkron_only.clone(), ingress("cron", &from("gateway"))], true),
            (vec![dkron_only, ingress("cron", &from("cron"))], false),
            (vec![json!({"podSelector": {}, "policyTypes": ["Egress"]})], true),
        ];
        for (policies, is_blocked) in cases {
            let problems = problems(&policies, &json!([]), 8080);
            assert_eq!(problems.iter().any(|problem| problem.contains("TCP port 8947")), is_blocked, "{policies:?}");
        }
    }

    #[test]
    fn the_service_of_meshed_servers_must_list_the_port() {
        let meshed = json!([{"name": "istio-proxy"}]);
        assert_eq!(
            problems(&[], &meshed, 8080),
            ["the servers run in an Istio mesh, but Service cron does not list port 8947"]
        );
        assert!(problems(&[], &meshed, 8947).is_empty());
    }
}
