//! A cache of dkron-ha's `ServiceAccount`s in all namespaces. The webhook uses it to delay an admission response until
//! the controller has created the pod's ServiceAccount. Every replica has this cache, whether or not it holds the
//! Lease.

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::{Api, Client};

use crate::common::k8s::account::ServiceAccountRef;
use crate::common::k8s::cache::Cache;
use crate::common::names::object;

/// Starts the watches, and returns a function that checks whether a ServiceAccount exists. Needs a Tokio runtime.
///
/// Until the cache has synced, the function returns true, so that no admission request waits for it.
pub fn start(client: &Client) -> impl Fn(&ServiceAccountRef) -> bool + Send + Sync + use<> {
    let watch_by_name = |name: &str| {
        let selector = ListParams::default().fields(&format!("metadata.name={name}"));
        Cache::spawn(Api::<PartialObjectMeta<ServiceAccount>>::all(client.clone()), selector, |_| Some(()))
    };
    let server_accounts = watch_by_name(object::SERVER_ACCOUNT);
    let agent_accounts = watch_by_name(object::AGENT_ACCOUNT);
    move |account| {
        let cache = if account.name == object::SERVER_ACCOUNT { &server_accounts } else { &agent_accounts };
        !cache.has_synced() || cache.get(&account.namespace, account.name).is_some()
    }
}
