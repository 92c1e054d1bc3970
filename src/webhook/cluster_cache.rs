//! An in-memory list of the dkron clusters (injected StatefulSets) and the opted-in namespaces, kept up to date by
//! watches.
//!
//! Admission requests look clusters up here, so a lookup never calls the API server. Memory use grows with the number
//! of those, not with the number of pods or of other namespaces.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::{Api, Client};
use tokio::time::{sleep, timeout};

use crate::common::k8s::cache::Cache;
use crate::common::names::label;
use crate::injection::{ClusterLookup, KnownCluster, KnownClusters};

const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Default)]
pub struct ClusterCache {
    clusters: Cache<KnownCluster>,
    /// It never syncs unless [`Self::with_namespaces`] is called.
    opted_in: Cache<()>,
}

impl ClusterCache {
    /// Starts watching the injected StatefulSets, and waits for the initial list, so that a new webhook replica gives
    /// the same responses as an old one. The wait is limited to `sync_timeout`, because the list is only needed to
    /// admit dkron agents that do not name their cluster.
    ///
    /// Must be called inside a Tokio runtime.
    pub async fn start(client: Client, sync_timeout: Duration) -> Self {
        let injected_only = ListParams::default().labels(&format!("{}=true", label::INJECTED));
        let clusters = Cache::spawn(Api::all(client), injected_only, KnownCluster::from_stateful_set);
        let synced = async {
            while !clusters.has_synced() {
                sleep(SYNC_POLL_INTERVAL).await;
            }
        };
        if timeout(sync_timeout, synced).await.is_err() {
            tracing::warn!(
                "timed out waiting for the list of StatefulSets; until it arrives, admission requests for agents that \
                 do not name their cluster fail with HTTP 500"
            );
        }
        Self { clusters, ..Self::default() }
    }

    /// Also watches the opted-in namespaces, which only an installation with the controller may do.
    #[must_use]
    pub fn with_namespaces(self, client: Client) -> Self {
        let selection = ListParams::default().labels(&format!("{}={}", label::INJECTION, label::INJECTION_ENABLED));
        Self {
            opted_in: Cache::spawn(Api::<PartialObjectMeta<Namespace>>::all(client), selection, |_| Some(())),
            ..self
        }
    }
}

impl ClusterLookup for ClusterCache {
    fn lookup(&self, namespace: &str, name: Option<&str>) -> KnownClusters {
        if !self.clusters.has_synced() {
            return KnownClusters::NotSynced;
        }
        KnownClusters::select(self.clusters.list(namespace).into_iter(), name)
    }

    fn has_opted_out(&self, namespace: &str) -> bool {
        self.opted_in.has_synced() && self.opted_in.get("", namespace).is_none()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::StatefulSet;
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;

    fn set(name: &str, is_server: bool) -> StatefulSet {
        let service = if name == "a" { "s" } else { "" };
        let labels = if is_server { json!({"dkron-ha.io/server-of": name}) } else { json!({}) };
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "billing"},
            "spec": {"selector": {}, "serviceName": service, "template": {"metadata": {"labels": labels}}}
        }))
        .unwrap()
    }

    #[test]
    fn uses_a_list_only_once_it_is_complete() {
        let cache = ClusterCache::default();
        let apply = |event| {
            cache.clusters.apply(&event, KnownCluster::from_stateful_set);
            cache.lookup("billing", None)
        };
        let service = |name: &str| if name == "a" { "s".to_owned() } else { name.to_owned() };
        let cluster = |name: &&str| KnownCluster {
            name: (*name).to_owned(),
            service: service(name),
            labels: format!("dkron-ha.io/server-of={name}"),
        };
        let clusters = |names: &[&str]| KnownClusters::Found(names.iter().map(cluster).collect());
        assert_eq!(apply(Event::Init), KnownClusters::NotSynced);
        assert_eq!(apply(Event::InitApply(set("a", true))), KnownClusters::NotSynced);
        assert_eq!(apply(Event::InitApply(set("workers", false))), KnownClusters::NotSynced);
        assert_eq!(apply(Event::InitDone), clusters(&["a"]));
        assert_eq!(apply(Event::Apply(set("b", true))), clusters(&["a", "b"]));
        assert_eq!(cache.lookup("audit", None), clusters(&[]));
        assert_eq!(apply(Event::Delete(set("a", true))), clusters(&["b"]));
        assert_eq!(apply(Event::Init), clusters(&["b"]), "the old list is used until the new one is complete");
        assert_eq!(apply(Event::InitDone), clusters(&[]));
    }
}
