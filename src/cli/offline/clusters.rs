//! An in-memory list of StatefulSets. It replaces the webhook's StatefulSet watch in `dkron-ha inject` and `dkron-ha
//! demo`, which run without a Kubernetes cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use k8s_openapi::api::apps::v1::StatefulSet;

use crate::common::config::options::Options;
use crate::common::config::settings::Settings;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::injection::{ClusterLookup, KnownClusters, KnownSet, SetMember};

/// StatefulSets by namespace and name. Clones share their contents: the simulated `kubectl apply` adds StatefulSets
/// through one clone, and the injection engine reads them through another.
#[derive(Clone, Debug)]
pub struct SharedClusters {
    sets: Arc<RwLock<BTreeMap<(String, String), KnownSet>>>,
    defaults: Options,
}

impl Default for SharedClusters {
    fn default() -> Self {
        Self::new(&Settings::default())
    }
}

impl SharedClusters {
    pub fn new(settings: &Settings) -> Self {
        Self { sets: Arc::default(), defaults: settings.options.clone() }
    }

    pub fn insert(&self, namespace: &str, mut set: StatefulSet) {
        set.metadata.namespace = Some(namespace.into());
        let known = KnownSet::of(&set, &self.defaults);
        self.sets
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert((namespace.into(), set.metadata.name().into()), known);
    }

    /// Removes all StatefulSets, so that the injection engine that reads this list can be reused for other manifests.
    pub fn clear(&self) {
        self.sets.write().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl ClusterLookup for SharedClusters {
    fn lookup(&self, namespace: &str, name: Option<&str>) -> KnownClusters {
        let sets = self.sets.read().unwrap_or_else(PoisonError::into_inner);
        let in_namespace = sets.iter().filter(|((set_namespace, _), _)| set_namespace == namespace);
        KnownClusters::select(in_namespace.filter_map(|(_, set)| set.clone().joinable_cluster(&[])), name)
    }

    fn find_set(&self, namespace: &str, pod: &SetMember<'_>) -> Option<KnownSet> {
        self.sets.read().unwrap_or_else(PoisonError::into_inner).get(&(namespace.into(), pod.set.into())).cloned()
    }
}
