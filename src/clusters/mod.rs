//! Says which dkron clusters a namespace has. Does no I/O.
//!
//! The controller and every command filter the list that [`find`] returns, and never derive their own. A cluster exists
//! as long as its StatefulSet or one of its servers does, whether it is injected or not.
//!
//! A pod is *injected* if the webhook has added dkron-ha to it, and *plain* otherwise. A *bare* pod is one that was
//! created without a StatefulSet.
//!
//! | module | contents |
//! | --- | --- |
//! | `dkron_set` | whether the next pods of a StatefulSet are injected, judged as the webhook does |
//! | `explain` | why they are not |
//! | [`objects`] | the Services and the budget that a cluster needs |
//! | `ports` | the ports on which the servers listen |
//! | [`rollout`] | whether a StatefulSet uses leader-last rollouts, and how far one has come |
//! | [`services`] | which cluster has a Service, and whether a user's own Service can do its work |

mod dkron_set;
mod explain;
pub mod objects;
mod ports;
pub mod rollout;
pub mod services;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub use dkron_set::{DkronSet, NextPods, PlainReason};
pub use explain::{explain_plain_pods, explain_uninjected};
pub use ports::ServerPorts;

use crate::common::config::options::{Options, Role};
use crate::common::k8s::leader_service;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::selector::Labels;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{join_service, label};
use crate::injection::{Profile, server_labels, set_of_ownerless_pod};

/// The objects of one namespace.
#[derive(Clone, Copy, Debug)]
pub struct NamespaceObjects<'a> {
    /// Whether the namespace has the label `dkron-ha.io/injection=enabled`.
    pub is_opted_in: bool,
    pub sets: &'a [StatefulSet],
    /// These must include the injected servers. A plain server is only among its cluster's `servers` if it is here too.
    pub pods: &'a [Pod],
}

#[derive(Clone, Debug)]
pub struct Cluster<'a> {
    /// The name of its StatefulSet, or the common part of the names of its bare pods.
    pub name: &'a str,
    pub owner: Owner<'a>,
    pub servers: Vec<&'a Pod>,
}

/// What creates the servers of a cluster.
#[derive(Clone, Copy, Debug)]
pub enum Owner<'a> {
    StatefulSet(DkronSet<'a>),
    /// A person or a tool creates each pod.
    BarePods,
    /// The servers are from a StatefulSet that has been deleted, or has not been restored yet.
    Orphaned,
}

/// Returns the clusters, sorted by name. `defaults` are the installation's options.
pub fn find<'a>(objects: NamespaceObjects<'a>, defaults: &Options) -> Vec<Cluster<'a>> {
    let mut by_name = BTreeMap::new();
    for set in objects.sets.iter().filter_map(|set| DkronSet::of(set, objects, defaults)) {
        if set.role == Role::Server {
            let name = set.object.metadata.name();
            by_name.insert(name, Cluster { name, owner: Owner::StatefulSet(set), servers: Vec::new() });
        }
    }
    for pod in objects.pods {
        let Some(name) = cluster_name(pod) else { continue };
        if !is_server(pod, name, by_name.contains_key(name), objects.sets) {
            continue;
        }
        let cluster = by_name.entry(name).or_insert(Cluster { name, owner: Owner::Orphaned, servers: Vec::new() });
        if matches!(cluster.owner, Owner::Orphaned) && is_bare(pod) {
            cluster.owner = Owner::BarePods;
        }
        cluster.servers.push(pod);
    }
    by_name.into_values().collect()
}

/// Whether `pod` is a server of the cluster `name`. `is_known_cluster` says whether a StatefulSet of servers, or an
/// earlier pod, has shown that this cluster exists.
fn is_server(pod: &Pod, name: &str, is_known_cluster: bool, sets: &[StatefulSet]) -> bool {
    if pod.metadata.is_injected() {
        return pod.metadata.server_of().is_some();
    }
    if is_known_cluster {
        return true;
    }
    // A StatefulSet of this name has already been found to run no servers. Without one, only the pod itself can tell.
    find_by_name(sets, name).is_none() && Profile::of(pod).is_some_and(|profile| profile.role != Some(Role::Agent))
}

/// The name of the cluster to which a server belongs. A plain server may have the label of a template that it was copied from.
pub fn cluster_name(server: &Pod) -> Option<&str> {
    server.metadata.owning_set().or(server.metadata.server_of())
}

/// A backup tool restores the pods of a StatefulSet without their owner, but those are not bare.
fn is_bare(pod: &Pod) -> bool {
    pod.metadata.owner_references.as_ref().is_none_or(Vec::is_empty)
        && set_of_ownerless_pod(pod.metadata.name(), pod.metadata.label(label::POD_NAME)).is_none()
}

impl<'a> Cluster<'a> {
    pub fn set(&self) -> Option<DkronSet<'a>> {
        match self.owner {
            Owner::StatefulSet(set) => Some(set),
            Owner::BarePods | Owner::Orphaned => None,
        }
    }

    pub fn injected_servers(&self) -> impl Iterator<Item = &'a Pod> {
        self.servers.iter().copied().filter(|pod| pod.metadata.is_injected())
    }

    /// Whether it has an injected server, or [is about to get one](DkronSet::is_injected).
    pub fn is_injected(&self) -> bool {
        self.injected_servers().next().is_some() || self.set().is_some_and(DkronSet::is_injected)
    }

    /// Whether the controller maintains its Services and its budget. Orphaned servers get none, because a backup tool
    /// restores pods before the team's own Services, and skips a Service that exists.
    pub fn is_managed(&self) -> bool {
        self.is_injected() && !matches!(self.owner, Owner::Orphaned)
    }

    /// The headless Service that gives the servers their DNS names.
    pub fn service_name(&self) -> &'a str {
        if let Some(set) = self.set() {
            return set.object.headless_service();
        }
        let subdomain = self.servers.first().and_then(|pod| pod.spec.as_ref()?.subdomain.as_deref());
        subdomain.filter(|name| !name.is_empty()).unwrap_or(self.name)
    }

    /// The names of the headless Service, the leader Service and the Service through which agents join.
    pub fn service_names(&self) -> [String; 3] {
        [self.service_name().to_owned(), leader_service::name(self.name), join_service(self.name)]
    }

    /// The labels of an injected server.
    pub fn pod_labels(&self) -> Labels {
        let metadata = match self.set() {
            Some(set) => set.object.template_metadata(),
            None => self.servers.first().map(|pod| &pod.metadata),
        };
        let mut labels = metadata.and_then(|metadata| metadata.labels.clone()).unwrap_or_default();
        labels.extend(server_labels(self.name).map(|(key, value)| (key.to_owned(), value.to_owned())));
        labels
    }

    pub fn created_at(&self) -> Option<&'a Time> {
        match self.set() {
            Some(set) => set.object.metadata.creation_timestamp.as_ref(),
            None => self.servers.first()?.metadata.creation_timestamp.as_ref(),
        }
    }

    /// The leader's ports. A former leader can keep its label for a moment, so the newest of the labelled pods counts.
    pub fn ports(&self) -> ServerPorts {
        let leader =
            self.injected_servers().max_by_key(|pod| (pod.metadata.is_leader(), &pod.metadata.creation_timestamp));
        ServerPorts::of(leader)
    }

    /// The servers' ports differ during a rollout that changes them.
    pub fn all_ports(&self) -> BTreeSet<ServerPorts> {
        self.injected_servers().map(Some).map(ServerPorts::of).chain([self.ports()]).collect()
    }
}
