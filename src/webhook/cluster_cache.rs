//! The clusters of this Kubernetes cluster: stamped StatefulSets, kept in memory by a watch.
//!
//! It is asked while a review is answered, so it never makes a call then. What it holds grows with the number of dkron
//! clusters, not of pods or namespaces.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::runtime::reflector::Store;
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use tokio::time::timeout;

use crate::common::k8s::watch;
use crate::common::names::label;
use crate::injection::{Clusters, KnownCluster, KnownClusters};

/// A watch in the background.
#[derive(Clone, Debug)]
pub struct Watched(Store<StatefulSet>);

impl Watched {
    /// Begins to watch, within a runtime. Waits for the first complete list, so that a replica that has just started answers as one that
    /// has run for long; `patience` at most, since without agents that name no cluster nobody needs the list.
    pub async fn start(client: Client, patience: Duration) -> Self {
        let stamped = Config::default().labels(&format!("{}=true", label::INJECTED));
        let sets = watch::keep(Api::all(client), stamped);
        if timeout(patience, sets.wait_until_ready()).await.is_err() {
            tracing::warn!("no list of StatefulSets yet: agents that name no cluster will be answered with HTTP 500");
        }
        Self(sets)
    }
}

impl Clusters for Watched {
    fn of(&self, namespace: &str, name: Option<&str>) -> KnownClusters {
        if !watch::is_known(&self.0) {
            return KnownClusters::NotYet;
        }
        let there = self.0.state_filter(|set| set.metadata.namespace.as_deref() == Some(namespace));
        KnownClusters::among(there.iter().filter_map(|set| KnownCluster::of(set)), name)
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::reflector;
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;

    fn set(name: &str, serves: bool) -> StatefulSet {
        let service = if name == "a" { "s" } else { "" };
        let labels = if serves { json!({"dkron-ha.io/server-of": name}) } else { json!({}) };
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "billing"},
            "spec": {"selector": {}, "serviceName": service, "template": {"metadata": {"labels": labels}}}
        }))
        .unwrap()
    }

    #[test]
    fn a_list_counts_when_it_is_complete() {
        let (store, mut writer) = reflector::store();
        let watched = Watched(store);
        let mut feed = |event| {
            writer.apply_watcher_event(&event);
            watched.of("billing", None)
        };
        let service = |name: &str| if name == "a" { "s".to_owned() } else { name.to_owned() };
        let known = |name: &&str| KnownCluster { name: (*name).to_owned(), service: service(name) };
        let these = |names: &[&str]| KnownClusters::These(names.iter().map(known).collect());
        assert_eq!(feed(Event::Init), KnownClusters::NotYet);
        assert_eq!(feed(Event::InitApply(set("a", true))), KnownClusters::NotYet);
        assert_eq!(feed(Event::InitApply(set("workers", false))), KnownClusters::NotYet);
        assert_eq!(feed(Event::InitDone), these(&["a"]));
        assert_eq!(feed(Event::Apply(set("b", true))), these(&["a", "b"]));
        assert_eq!(feed(Event::Delete(set("a", true))), these(&["b"]));
        assert_eq!(feed(Event::Init), these(&["b"]), "what was known counts until the new list is complete");
        assert_eq!(feed(Event::InitDone), these(&[]));
        assert_eq!(watched.of("audit", None), these(&[]));
    }
}
