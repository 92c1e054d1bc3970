//! An in-memory list of dkron clusters. It replaces the webhook's StatefulSet watch in `dkron-ha inject` and `dkron-ha
//! demo`, which run without a Kubernetes cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use crate::injection::{ClusterLookup, KnownCluster, KnownClusters};

/// dkron clusters by namespace and name. Clones share their contents: the simulated `kubectl apply` adds clusters
/// through one clone, and the injection engine reads them through another.
#[derive(Clone, Debug, Default)]
pub struct SharedClusters(Arc<RwLock<BTreeMap<(String, String), KnownCluster>>>);

impl SharedClusters {
    pub fn insert(&self, namespace: &str, cluster: KnownCluster) {
        let mut clusters = self.0.write().unwrap_or_else(PoisonError::into_inner);
        clusters.insert((namespace.into(), cluster.name.clone()), cluster);
    }

    /// Removes all dkron clusters, so that the injection engine that reads this list can be reused for other manifests.
    pub fn clear(&self) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl ClusterLookup for SharedClusters {
    fn lookup(&self, namespace: &str, name: Option<&str>) -> KnownClusters {
        let clusters = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let in_namespace = clusters.iter().filter(|((cluster_namespace, _), _)| cluster_namespace == namespace);
        KnownClusters::select(in_namespace.map(|(_, cluster)| cluster.clone()), name)
    }
}
