//! What injection needs to know about the other objects in a namespace: whether a pod's StatefulSet is injected, and
//! which clusters an agent could join.
//!
//! Injection does no I/O, so it asks a [`ClusterLookup`], which the webhook implements with its watches. The types
//! named `Known…` are the summaries that those watches keep in place of whole objects. A *plain* pod is one that runs
//! dkron without being injected.

use std::collections::BTreeSet;
use std::ops::Range;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;

use crate::common::config::options::Role;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::label;

/// The maximum number of clusters that a lookup returns. If a lookup finds more than one cluster, the result is only
/// used to list them in a rejection message, where a longer list would not help.
const MAX_RESULTS: usize = 20;

/// A source of the existing dkron clusters.
pub trait ClusterLookup: Send + Sync {
    /// Returns the injected clusters of `namespace`. If `name` is given, returns only the cluster with that name.
    fn lookup(&self, namespace: &str, name: Option<&str>) -> KnownClusters;

    /// Returns the StatefulSet that is creating this pod, if it is known.
    fn find_set(&self, _namespace: &str, _pod: &SetMember<'_>) -> Option<KnownSet> {
        None
    }

    /// Whether the StatefulSet is known to have a ready pod, and no injected one.
    fn is_running_plain(&self, _namespace: &str, _set: &str) -> bool {
        false
    }

    /// Returns the workloads that only the label of `namespace` keeps injected, as `kubectl` names them. Returns `None`
    /// while the list of StatefulSets has not arrived.
    fn find_dependents_of_label(&self, _namespace: &str) -> Option<BTreeSet<String>> {
        Some(BTreeSet::new())
    }

    /// Calls `visit` with the JSON of each running pod of `namespace` that mentions dkron and is not injected, as far
    /// as those can be read.
    fn visit_plain_pods(&self, _namespace: &str, _visit: &mut dyn FnMut(&str)) {}

    /// Whether `namespace` is known to lack the label that opts it in.
    fn has_opted_out(&self, _namespace: &str) -> bool {
        false
    }
}

/// The result of looking up the clusters of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KnownClusters {
    /// The webhook does not watch StatefulSets and so knows no clusters. Agents must name their cluster explicitly.
    NotWatched,
    /// The watch of StatefulSets has not delivered its first complete list yet.
    NotSynced,
    /// The matching clusters, sorted by name. There are at most `MAX_RESULTS`, because every agent pod causes a lookup.
    Found(Vec<KnownCluster>),
}

impl KnownClusters {
    /// Builds the result of a lookup for `name` from all clusters of a namespace.
    pub fn select(clusters: impl Iterator<Item = KnownCluster>, name: Option<&str>) -> Self {
        let matching: BTreeSet<_> = clusters.filter(|cluster| name.is_none_or(|name| name == cluster.name)).collect();
        Self::Found(matching.into_iter().take(MAX_RESULTS).collect())
    }
}

/// A dkron cluster whose servers belong to an injected StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KnownCluster {
    /// The name of the cluster, which is also the name of the StatefulSet.
    pub name: String,
    /// The headless Service that gives the servers their DNS names.
    pub service: String,
    /// The labels of the servers' pods, as `key=value` with commas between them. Empty if they are unknown.
    pub labels: String,
    pub created_at: Option<Timestamp>,
}

/// What a pod's manifest says about its StatefulSet.
#[derive(Debug)]
pub struct SetMember<'a> {
    pub set: &'a str,
    /// `None` for a pod that is restored from a backup, which has no owner yet.
    pub set_uid: Option<&'a str>,
    pub ordinal: Option<u32>,
}

/// What the pods of a StatefulSet, and the agents in its namespace, need to know about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "these are independent observations")]
pub struct KnownSet {
    pub name: String,
    pub(super) uid: String,
    pub created_at: Option<Timestamp>,
    pub ordinals: Range<u32>,
    pub has_ready_pod: bool,
    pub(super) is_terminating: bool,
    /// Whether the StatefulSet itself has the label `dkron-ha.io/inject=false`, which applies to all its revisions.
    pub(super) has_opted_out: bool,
    /// Whether 0.8.0 or an earlier release has labelled its template as injected.
    pub(super) has_injected_template: bool,
    /// The revision of the newest template, unless the status is out of date.
    pub(super) newest_revision: Option<String>,
    /// The revision from before the rollout, which the pods below a `partition` get.
    pub(super) current_revision: Option<String>,
    /// The role with which the pods of the newest template are injected. `None` if they are not.
    pub role: Option<Role>,
    /// The cluster that it forms if its pods are servers. `None` if it does not mention dkron.
    pub(super) cluster: Option<Box<KnownCluster>>,
}

/// An injected pod that has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownPod {
    /// Its controller, or else the pod itself, as `kubectl` names it.
    pub(super) workload: String,
    /// The StatefulSet that owns the pod.
    pub(super) set: Option<String>,
    /// The cluster of which the pod is a server.
    pub server_of: Option<String>,
    pub(super) is_terminating: bool,
}

impl KnownPod {
    /// Returns `None` for a pod that its user has labelled to opt out, or that ends by itself.
    pub fn of(pod: &ObjectMeta) -> Option<Self> {
        if pod.has_opted_out() {
            return None;
        }
        let workload = match pod.controller() {
            Some(owner) if owner.kind == "Job" => return None,
            Some(owner) => format!("{}/{}", owner.kind.to_lowercase(), owner.name),
            None => format!("pod/{}", pod.name()),
        };
        let (set, server_of) = (pod.owning_set().map(Into::into), pod.server_of().map(Into::into));
        Some(Self { workload, set, server_of, is_terminating: pod.is_terminating() })
    }
}

impl KnownSet {
    pub fn may_form_cluster(&self) -> bool {
        self.cluster.is_some()
    }

    /// The cluster that agents can join. It lasts as long as one of `pods` is its server, whatever the newest template
    /// says.
    pub fn joinable_cluster(self, pods: &[KnownPod]) -> Option<KnownCluster> {
        let has_server = || pods.iter().any(|pod| pod.server_of.as_ref() == Some(&self.name));
        if self.role == Some(Role::Server) || has_server() { self.cluster.map(|cluster| *cluster) } else { None }
    }

    /// Whether this StatefulSet would create the pod. If not, the watch has yet to deliver its latest version.
    pub fn has_member(&self, pod: &SetMember<'_>) -> bool {
        // A pod without an owner has no UID that could show this summary to be out of date.
        let Some(set_uid) = pod.set_uid else { return true };
        set_uid == self.uid && pod.ordinal.is_none_or(|ordinal| self.ordinals.contains(&ordinal))
    }
}

impl KnownCluster {
    /// Returns the cluster of a StatefulSet of servers.
    pub fn of(set: &StatefulSet) -> Self {
        let name = set.metadata.name().to_owned();
        let mut labels = set.template_metadata().and_then(|template| template.labels.clone()).unwrap_or_default();
        labels.extend(server_labels(&name).map(|(key, value)| (key.to_owned(), value.to_owned())));
        let labels = labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        let created_at = set.metadata.creation_timestamp.as_ref().map(|time| time.0);
        Self { service: set.headless_service().to_owned(), name, labels, created_at }
    }
}

/// The labels that injection gives to a server of `cluster`.
pub fn server_labels(cluster: &str) -> [(&'static str, &str); 3] {
    [(label::INJECTED, "true"), (label::CLUSTER, cluster), (label::SERVER_OF, cluster)]
}

/// The cluster lookup for an engine that does not watch StatefulSets.
#[derive(Clone, Copy, Debug)]
pub struct NoClusters;

impl ClusterLookup for NoClusters {
    fn lookup(&self, _: &str, _: Option<&str>) -> KnownClusters {
        KnownClusters::NotWatched
    }
}
