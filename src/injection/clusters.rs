//! Which clusters are known: asked only for agents that name none.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;

use crate::common::names::label;

/// More than one is a refusal, which nobody reads to the end of a long list.
const MOST: usize = 20;

/// Who knows them.
pub trait Clusters: Send + Sync {
    /// The stamped clusters of a namespace: the one of that `name`, if any is given.
    fn of(&self, namespace: &str, name: Option<&str>) -> KnownClusters;
}

/// What is known of the clusters of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KnownClusters {
    /// Nobody watches them: agents name theirs.
    NotWatched,
    /// The first complete list is on its way.
    NotYet,
    /// These, by name. No more than the first of many, since each agent asks.
    These(Vec<KnownCluster>),
}

impl KnownClusters {
    /// What is known where these are `all` clusters of a namespace.
    pub fn among(all: impl Iterator<Item = KnownCluster>, name: Option<&str>) -> Self {
        let asked: BTreeSet<_> = all.filter(|known| name.is_none_or(|name| name == known.name)).collect();
        Self::These(asked.into_iter().take(MOST).collect())
    }
}

/// A cluster of a stamped StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KnownCluster {
    /// Its name, which is the set's.
    pub name: String,
    /// The headless Service that names its servers.
    pub service: String,
}

impl KnownCluster {
    /// The cluster whose servers this set makes. One of agents is stamped too, and serves none.
    pub fn of(set: &StatefulSet) -> Option<Self> {
        let spec = set.spec.as_ref()?;
        let name = spec.template.metadata.as_ref()?.labels.as_ref()?.get(label::SERVER_OF)?.clone();
        let service = spec.service_name.clone().filter(|service| !service.is_empty());
        Some(Self { service: service.unwrap_or_else(|| name.clone()), name })
    }
}

/// Nobody watches clusters.
#[derive(Clone, Copy, Debug)]
pub struct NoClusters;

impl Clusters for NoClusters {
    fn of(&self, _: &str, _: Option<&str>) -> KnownClusters {
        KnownClusters::NotWatched
    }
}
