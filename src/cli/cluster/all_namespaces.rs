//! Lists the objects that make up the dkron clusters of all namespaces, for the commands that accept `-A`.

use std::collections::BTreeSet;

use anyhow::ensure;
use futures_util::future::{join, try_join3};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::Client;

use super::api_client::{ByNamespace, list, list_by_namespace};
use super::select::find_clusters;
use crate::clusters::{Cluster, NamespaceObjects};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::label;

pub struct AllNamespaces {
    sets: ByNamespace<StatefulSet>,
    /// The servers, and the injected agents.
    pods: ByNamespace<Pod>,
    opted_in: BTreeSet<String>,
}

impl AllNamespaces {
    /// # Errors
    /// Fails if there is no injected cluster, or if the StatefulSets or pods cannot be listed.
    pub async fn read(client: &Client) -> anyhow::Result<Self> {
        let list_pods = async |selector: &str| list_by_namespace(client, "/api/v1/pods", selector, |_| true).await;
        let opted_in = format!("{}={}", label::INJECTION, label::INJECTION_ENABLED);
        let agents = format!("{},!{}", label::INJECTED, label::SERVER_OF);
        let list_sets = list_by_namespace(client, "/apis/apps/v1/statefulsets", "", |_| true);
        let objects = Box::pin(try_join3(list_sets, list_pods(label::SERVER_OF), list_pods(&agents)));
        let (objects, opted_in) = join(objects, list::<Namespace>(client, "/api/v1/namespaces", &opted_in)).await;
        let (sets, mut pods, agents) = objects?;
        for (namespace, agents) in agents {
            pods.entry(namespace).or_default().extend(agents);
        }
        // A user who may not list namespaces sees only the StatefulSets that have pods.
        let opted_in = opted_in.iter().flatten().map(|namespace| namespace.metadata.name().to_owned()).collect();
        let all = Self { sets, pods, opted_in };
        let has_cluster = |name| find_clusters(all.objects(name)).iter().any(Cluster::is_injected);
        ensure!(all.names().into_iter().any(has_cluster), "found no injected dkron cluster in any namespace");
        Ok(all)
    }

    /// The namespaces that may have an injected cluster or pod.
    pub fn names(&self) -> BTreeSet<&str> {
        // The StatefulSets that 0.8.0 or an earlier release has injected stay so in any namespace.
        let is_labelled = |name: &str| self.sets[name].iter().any(|set| set.metadata.is_injected());
        let with_sets = self.sets.keys().filter(|name| self.opted_in.contains(*name) || is_labelled(name));
        with_sets.chain(self.pods.keys()).map(String::as_str).collect()
    }

    pub fn objects(&self, namespace: &str) -> NamespaceObjects<'_> {
        NamespaceObjects {
            is_opted_in: self.opted_in.contains(namespace),
            sets: self.sets.get(namespace).map_or(&[], Vec::as_slice),
            pods: self.pods.get(namespace).map_or(&[], Vec::as_slice),
        }
    }
}
