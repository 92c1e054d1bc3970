//! Reads the objects that the checks of a namespace need, for one namespace at a time or for all at once.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cli::api_client::{ApiResult, ByNamespace, labelled, list, list_by_namespace, parse_items};
use crate::common::names::label;

/// Up to this many namespaces are read one by one, which is cheaper than listing everything in a large Kubernetes
/// cluster where few namespaces run dkron.
const MAX_NAMESPACES_READ_SEPARATELY: usize = 50;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Collection {
    api: &'static str,
    plural: &'static str,
    selector: &'static str,
}

impl Collection {
    pub const STATEFUL_SETS: Self = Self::new("/apis/apps/v1", "statefulsets");
    pub const DEPLOYMENTS: Self = Self::new("/apis/apps/v1", "deployments");
    pub const DAEMON_SETS: Self = Self::new("/apis/apps/v1", "daemonsets");
    pub const INJECTED_PODS: Self = Self { selector: label::INJECTED, ..Self::new("/api/v1", "pods") };
    pub const SERVICE_ACCOUNTS: Self = Self::new("/api/v1", "serviceaccounts");
    pub const ROLE_BINDINGS: Self = Self::new("/apis/rbac.authorization.k8s.io/v1", "rolebindings");
    pub const SERVICES: Self = Self::new("/api/v1", "services");
    pub const NETWORK_POLICIES: Self = Self::new("/apis/networking.k8s.io/v1", "networkpolicies");

    const ALL: [Self; 8] = [
        Self::STATEFUL_SETS,
        Self::DEPLOYMENTS,
        Self::DAEMON_SETS,
        Self::INJECTED_PODS,
        Self::SERVICE_ACCOUNTS,
        Self::ROLE_BINDINGS,
        Self::SERVICES,
        Self::NETWORK_POLICIES,
    ];

    const fn new(api: &'static str, plural: &'static str) -> Self {
        Self { api, plural, selector: "" }
    }
}

/// The collections that were listed across all namespaces in advance.
#[derive(Default)]
pub struct Collections(BTreeMap<Collection, ByNamespace<Value>>);

impl Collections {
    /// Lists every collection if there are many `namespaces`. One that cannot be listed across namespaces, for example
    /// for lack of permissions, is later read from each namespace.
    pub async fn prefetch(client: &Client, namespaces: &BTreeSet<&str>) -> Self {
        if namespaces.len() <= MAX_NAMESPACES_READ_SEPARATELY {
            return Self::default();
        }
        let list = async |collection: Collection| {
            let path = format!("{}/{}", collection.api, collection.plural);
            let selection = labelled(collection.selector);
            let objects = list_by_namespace(client, &path, &selection, |name| namespaces.contains(name));
            Some((collection, objects.await.ok()?))
        };
        Self(join_all(Collection::ALL.map(list)).await.into_iter().flatten().collect())
    }

    /// Lists `collection` in `namespace`.
    pub async fn read<T: DeserializeOwned>(
        &self,
        client: &Client,
        collection: Collection,
        namespace: &str,
    ) -> ApiResult<Vec<T>> {
        if let Some(objects) = self.0.get(&collection) {
            return Ok(parse_items(objects.get(namespace).map_or(&[], Vec::as_slice)));
        }
        let Collection { api, plural, selector } = collection;
        list(client, &format!("{api}/namespaces/{namespace}/{plural}"), &labelled(selector)).await
    }
}
