//! Reads the objects that `check` and `uninject` examine, for one namespace at a time or for all at once.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cli::cluster::api_client::{ApiResult, ByNamespace, list, list_by_namespace, parse_items};
use crate::common::names::label;

/// Up to this many namespaces are read one by one, which is cheaper than listing everything in a large Kubernetes
/// cluster where few namespaces run dkron.
const MAX_NAMESPACES_READ_SEPARATELY: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Collection {
    api_version: &'static str,
    pub kind: &'static str,
    plural: &'static str,
    selector: &'static str,
}

impl Collection {
    pub const STATEFUL_SETS: Self = Self::of::<StatefulSet>();
    pub const INJECTED_PODS: Self = Self { selector: label::INJECTED, ..Self::of::<Pod>() };
    pub const SERVICE_ACCOUNTS: Self = Self::of::<ServiceAccount>();
    pub const ROLE_BINDINGS: Self = Self::of::<RoleBinding>();
    pub const SERVICES: Self = Self::of::<Service>();
    pub const NETWORK_POLICIES: Self = Self::of::<NetworkPolicy>();
    pub const BUDGETS: Self = Self::of::<PodDisruptionBudget>();

    /// The other kinds that create pods. The selector leaves out the `ReplicaSet`s of Deployments.
    pub const OTHER_WORKLOADS: [Self; 5] = [
        Self::of::<Deployment>(),
        Self::of::<DaemonSet>(),
        Self { selector: "!pod-template-hash", ..Self::of::<ReplicaSet>() },
        Self::of::<CronJob>(),
        Self::of::<Job>(),
    ];

    const fn of<K: Resource>() -> Self {
        Self { api_version: K::API_VERSION, kind: K::KIND, plural: K::URL_PATH_SEGMENT, selector: "" }
    }

    fn all() -> impl Iterator<Item = Self> {
        let others =
            [Self::SERVICE_ACCOUNTS, Self::ROLE_BINDINGS, Self::SERVICES, Self::NETWORK_POLICIES, Self::BUDGETS];
        [Self::STATEFUL_SETS, Self::INJECTED_PODS].into_iter().chain(Self::OTHER_WORKLOADS).chain(others)
    }

    fn api(self) -> String {
        format!("/{}/{}", if self.api_version == "v1" { "api" } else { "apis" }, self.api_version)
    }
}

/// The collections that were listed across all namespaces in advance.
#[derive(Debug, Default)]
pub struct Collections(BTreeMap<Collection, ByNamespace<Value>>);

impl Collections {
    /// Lists every collection if there are many `namespaces`. One that cannot be listed across namespaces, for example
    /// for lack of permissions, is later read from each namespace.
    pub async fn prefetch(client: &Client, namespaces: &BTreeSet<&str>) -> Self {
        if namespaces.len() <= MAX_NAMESPACES_READ_SEPARATELY {
            return Self::default();
        }
        let list = async |collection: Collection| {
            let path = format!("{}/{}", collection.api(), collection.plural);
            let objects = list_by_namespace(client, &path, collection.selector, |name| namespaces.contains(name));
            Some((collection, objects.await.ok()?))
        };
        Self(join_all(Collection::all().map(list)).await.into_iter().flatten().collect())
    }

    /// Lists `collection` in `namespace`.
    ///
    /// # Errors
    /// Fails if the API server does not return the list.
    pub async fn read<T: DeserializeOwned>(
        &self,
        client: &Client,
        collection: Collection,
        namespace: &str,
    ) -> ApiResult<Vec<T>> {
        if let Some(objects) = self.0.get(&collection) {
            return Ok(parse_items(objects.get(namespace).map_or(&[], Vec::as_slice)));
        }
        let Collection { plural, selector, .. } = collection;
        list(client, &format!("{}/namespaces/{namespace}/{plural}", collection.api()), selector).await
    }

    /// Like [`Self::read`], but keeps the fields of a newer Kubernetes, and adds the kind, which list items lack.
    ///
    /// # Errors
    /// Fails if the API server does not return the list.
    pub async fn read_manifests(
        &self,
        client: &Client,
        collection: Collection,
        namespace: &str,
    ) -> ApiResult<Vec<Value>> {
        let mut objects: Vec<Value> = self.read(client, collection, namespace).await?;
        for object in &mut objects {
            json_patch::merge(object, &json!({"apiVersion": collection.api_version, "kind": collection.kind}));
        }
        Ok(objects)
    }
}
