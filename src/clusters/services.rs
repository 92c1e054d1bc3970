//! Decides which cluster has a Service that several need, and checks a user's own Services.

use k8s_openapi::api::core::v1::Service;

use super::Cluster;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::names::{label, port};

/// Returns another cluster that has the Service `name`, which `cluster` needs too. A Service stays with the cluster for
/// which it was created. Otherwise the oldest cluster has it.
pub fn find_other_owner<'a, 'o>(
    name: &str,
    cluster: &Cluster<'_>,
    clusters: &'a [Cluster<'o>],
    services: &[Service],
) -> Option<&'a Cluster<'o>> {
    let created_for = find_by_name(services, name).and_then(|service| service.metadata.label(label::CLUSTER));
    let claimants = clusters.iter().filter(|other| other.service_names().iter().any(|needed| needed == name));
    let owner = claimants.min_by_key(|other| (Some(other.name) != created_for, other.created_at(), other.name));
    owner.filter(|owner| owner.name != cluster.name)
}

/// Says why a user's Service with the name of the join Service may not lead agents to exactly this cluster.
pub fn find_join_problem(service: &Service, cluster: &Cluster<'_>) -> Option<String> {
    let spec = service.spec.clone().unwrap_or_default();
    let selects_servers =
        spec.selector.is_some_and(|selector| selector.get(label::SERVER_OF).is_some_and(|name| name == cluster.name));
    let has_port = spec.ports.iter().flatten().any(|it| it.port == i32::from(port::DKRON_SERF));
    let (selector, port) = (format!("{}={}", label::SERVER_OF, cluster.name), port::DKRON_SERF);
    (!selects_servers || !has_port)
        .then(|| format!("agents join through it, so it must select {selector} on port {port}"))
}

/// Lists the reasons why a user's Service cannot give the servers their DNS names, with advice on how to fix them.
///
/// A missing selector is not a problem, because the user then manages the endpoints.
pub fn find_problems(service: &Service, cluster: &Cluster<'_>) -> Vec<String> {
    let spec = service.spec.clone().unwrap_or_default();
    let mut problems = Vec::new();
    if spec.cluster_ip.as_deref() != Some("None") {
        problems.push("it is not headless (recreate it with clusterIP: None)".into());
    }
    if spec.publish_not_ready_addresses != Some(true) {
        problems.push("it omits servers that are not ready (set publishNotReadyAddresses: true)".into());
    }
    let labels = cluster.pod_labels();
    let unmatched: Vec<String> = (spec.selector.iter().flatten())
        .filter(|(key, value)| labels.get(*key) != Some(value))
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    if !unmatched.is_empty() {
        problems.push(format!("its selector requires {}, which the server pods do not have", unmatched.join(", ")));
    }
    problems
}
