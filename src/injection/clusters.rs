//! How the webhook looks up the dkron clusters of a namespace, to decide which one an agent joins.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;

use crate::common::names::label;

/// The maximum number of clusters that a lookup returns. If a lookup finds more than one cluster, the result is only
/// used to list them in a rejection message, where a longer list would not help.
const MAX_RESULTS: usize = 20;

/// A source of the existing dkron clusters.
pub trait ClusterLookup: Send + Sync {
    /// Returns the injected clusters of `namespace`. If `name` is given, returns only the cluster with that name.
    fn lookup(&self, namespace: &str, name: Option<&str>) -> KnownClusters;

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
}

impl KnownCluster {
    /// Returns the cluster that `set` runs, or `None` if the StatefulSet is uninjected or runs agents.
    pub fn from_stateful_set(set: &StatefulSet) -> Option<Self> {
        let spec = set.spec.as_ref()?;
        let labels = spec.template.metadata.as_ref()?.labels.as_ref()?;
        let name = labels.get(label::SERVER_OF)?.clone();
        let labels = labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        let service = spec.service_name.clone().filter(|service| !service.is_empty());
        Some(Self { service: service.unwrap_or_else(|| name.clone()), name, labels })
    }
}

/// The cluster lookup for an engine that does not watch StatefulSets.
#[derive(Clone, Copy, Debug)]
pub struct NoClusters;

impl ClusterLookup for NoClusters {
    fn lookup(&self, _: &str, _: Option<&str>) -> KnownClusters {
        KnownClusters::NotWatched
    }
}
