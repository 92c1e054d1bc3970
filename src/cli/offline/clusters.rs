//! The clusters that a set of files makes: what a watch would know in a real cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use crate::injection::{Clusters, KnownCluster, KnownClusters};

/// Clusters by namespace and name, known to the player and to the engine alike.
#[derive(Clone, Debug, Default)]
pub struct Shared(Arc<RwLock<BTreeMap<(String, String), KnownCluster>>>);

impl Shared {
    /// Notes a cluster.
    pub fn insert(&self, namespace: &str, cluster: KnownCluster) {
        let mut clusters = self.0.write().unwrap_or_else(PoisonError::into_inner);
        clusters.insert((namespace.into(), cluster.name.clone()), cluster);
    }

    /// Forgets all, for the next play.
    pub fn clear(&self) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl Clusters for Shared {
    fn of(&self, namespace: &str, name: Option<&str>) -> KnownClusters {
        let clusters = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let there = clusters.iter().filter(|((of, _), _)| of == namespace).map(|(_, cluster)| cluster.clone());
        KnownClusters::among(there, name)
    }
}
