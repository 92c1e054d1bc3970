//! Finds the dkron clusters in a namespace.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference, Time};
use kube::core::{Selector, SelectorExt as _};
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::observed::{ObservedState, servers_of};
use crate::common::k8s::leader_service;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{annotation, env, join_service, label, port};
use crate::injection::set_of_ownerless_pod;

pub type Labels = BTreeMap<String, String>;

/// The servers of one dkron cluster: a StatefulSet, or bare pods (pods without an owner) with the same cluster name.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// The cluster's name, which is also the name of its StatefulSet if it has one.
    pub name: String,
    /// The name of the headless Service that gives the servers their DNS names.
    pub service_name: String,
    /// The leader's ports. The servers' ports differ during a rollout that changes them.
    pub ports: ServerPorts,
    /// The ports of all servers.
    pub all_ports: BTreeSet<ServerPorts>,
    pub created_at: Option<Time>,
    /// The labels of the server pods.
    pub pod_labels: Labels,
    /// Whether the StatefulSet's next pods will not be injected, because the namespace has lost its label.
    pub is_opting_out: bool,
    /// Whether the StatefulSet also has pods that are not injected.
    pub has_plain_pods: bool,
    /// The owner of the objects that the controller creates for the cluster, so that they are garbage collected with
    /// the StatefulSet. `None` for bare pods, because the objects must outlive each single pod.
    pub owner: Option<OwnerReference>,
    /// The object that the cluster's Events are attached to: the StatefulSet, or the first bare pod.
    pub event_target: ObjectReference,
    /// For bare pods, the inferred number of servers, including missing ones. `None` for a StatefulSet.
    pub bare_pod_count: Option<u32>,
}

/// The ports on which a server listens, as far as the webhook could see them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerPorts {
    pub http: u16,
    pub rpc: u16,
    pub serf: u16,
    pub wrapper: u16,
}

impl ServerPorts {
    /// The webhook records a port in the pods only if it is not the default.
    fn of(pod: Option<&Pod>) -> Self {
        let from_env = |variable| pod?.custom_port(variable);
        let serf = pod.and_then(|pod| pod.metadata.annotation(annotation::JOIN_PORT)?.parse().ok());
        Self {
            http: from_env(env::DKRON_HTTP_PORT).unwrap_or(port::DKRON_HTTP),
            rpc: from_env(env::DKRON_RPC_PORT).unwrap_or(port::DKRON_RPC),
            serf: serf.unwrap_or(port::DKRON_SERF),
            wrapper: from_env(env::WRAPPER_PORT).unwrap_or(port::WRAPPER),
        }
    }

    /// A former leader can keep its label for a moment, so the newest of the labelled pods counts.
    fn of_leader(observed: &ObservedState, cluster: &str) -> Self {
        let rank = |pod: &&Pod| (pod.metadata.is_leader(), pod.creation_timestamp());
        Self::of(servers(observed, cluster).max_by_key(rank))
    }

    fn of_all(observed: &ObservedState, cluster: &str) -> BTreeSet<Self> {
        servers(observed, cluster).map(Some).map(Self::of).chain([Self::of_leader(observed, cluster)]).collect()
    }
}

pub(super) fn servers<'a>(observed: &'a ObservedState, cluster: &'a str) -> impl Iterator<Item = &'a Pod> {
    observed.pods.iter().filter(move |pod| pod.metadata.server_of() == Some(cluster))
}

impl Cluster {
    /// The names of the headless Service, the leader Service and the Service through which agents join.
    pub fn service_names(&self) -> [String; 3] {
        [self.service_name.clone(), leader_service::name(&self.name), join_service(&self.name)]
    }

    /// Returns the JSON skeleton of a Kubernetes object that belongs to this dkron cluster, with the
    /// `dkron-ha.io/cluster` label and, if the cluster has a StatefulSet, an owner reference. The caller adds the spec.
    pub fn new_object(&self, api_version: &str, kind: &str, namespace: &str, name: &str) -> Value {
        let labels = json!({ (label::CLUSTER): self.name });
        let mut metadata = json!({ "name": name, "namespace": namespace, "labels": labels });
        if let Some(owner) = &self.owner {
            metadata["ownerReferences"] = json!([owner]);
        }
        json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata })
    }
}

/// Returns the clusters of a namespace that need Services and a budget, sorted by name. Bare pods only form a cluster
/// if no StatefulSet of servers has their cluster's name.
pub fn find_clusters(observed: &ObservedState) -> Vec<Cluster> {
    let mut by_name: BTreeMap<String, Cluster> = BTreeMap::new();
    let injected = (label::INJECTED.to_owned(), "true".to_owned());
    for set in &observed.sets {
        let name = set.metadata.name();
        let Some(template) = set.template_metadata().filter(|template| template.server_of() == Some(name)) else {
            continue;
        };
        let cluster = Cluster {
            name: name.to_owned(),
            service_name: set.headless_service().to_owned(),
            pod_labels: template.labels.clone().into_iter().flatten().chain([injected.clone()]).collect(),
            ports: ServerPorts::of_leader(observed, name),
            all_ports: ServerPorts::of_all(observed, name),
            created_at: set.creation_timestamp(),
            is_opting_out: !observed.opted_in && !template.is_injected(),
            has_plain_pods: set.status.as_ref().is_some_and(|status| {
                usize::try_from(status.replicas).is_ok_and(|pods| pods > servers(observed, name).count())
            }),
            owner: set.owner_ref(&()),
            event_target: set.object_ref(&()),
            bare_pod_count: None,
        };
        by_name.insert(name.to_owned(), cluster);
    }
    // A backup tool restores pods without their owners, and before the team's Services, which it skips if they exist.
    let is_bare = |pod: &&Pod| {
        pod.owner_references().is_empty()
            && set_of_ownerless_pod(pod.metadata.name(), pod.metadata.label(label::POD_NAME)).is_none()
    };
    for pod in observed.pods.iter().filter(is_bare) {
        let Some(name) = pod.metadata.server_of().map(str::to_owned) else { continue };
        let subdomain = pod.spec.as_ref().and_then(|spec| spec.subdomain.clone()).filter(|name| !name.is_empty());
        let cluster = by_name.entry(name.clone()).or_insert_with(|| Cluster {
            ports: ServerPorts::of_leader(observed, &name),
            all_ports: ServerPorts::of_all(observed, &name),
            created_at: pod.creation_timestamp(),
            service_name: subdomain.unwrap_or_else(|| name.clone()),
            name,
            pod_labels: pod.labels().clone(),
            is_opting_out: false,
            has_plain_pods: false,
            owner: None,
            event_target: pod.object_ref(&()),
            bare_pod_count: Some(1),
        });
        cluster.bare_pod_count = cluster.bare_pod_count.map(|count| count.max(min_cluster_size(pod)));
    }
    by_name.into_values().collect()
}

/// The Services that a StatefulSet needs even without injection. Agents that are still injected join its servers.
pub fn services_used_by(set: &StatefulSet) -> impl Iterator<Item = String> {
    [set.headless_service().to_owned()].into_iter().chain(servers_of(set).map(join_service))
}

/// Whether `selector` matches these labels. A missing selector matches everything.
pub fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    selector.is_none_or(|selector| Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(labels)))
}

/// The minimum cluster size that a bare pod implies: its `INITIAL_CLUSTER_SIZE`, or the ordinal in its name plus one,
/// whichever is larger.
fn min_cluster_size(pod: &Pod) -> u32 {
    let initial_size = pod.variable(env::INITIAL_CLUSTER_SIZE).and_then(|size| size.parse().ok());
    initial_size.max(pod.numbered_name().map(|name| name.ordinal.saturating_add(1))).unwrap_or(1)
}
