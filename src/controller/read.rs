//! Reads the observed state of one namespace from the API server.

use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::core::Selector;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use super::backup_access;
use super::failure::Failure;
use super::observed::{ObservedState, UninjectedSet};
use super::rollout::is_leader_last;
use crate::common::config::options::RolloutMode;
use crate::common::names::label;

/// Reads all objects of a namespace that the controller needs in order to plan its changes.
///
/// `default_rollout` is the rollout mode of StatefulSets whose pod template has no annotation `dkron-ha.io/rollout`.
/// `explain` returns the reason why a StatefulSet is not injected, or `None` if there is nothing to report.
pub async fn observe(
    client: &Client,
    namespace: &str,
    opted_in: bool,
    default_rollout: Option<RolloutMode>,
    explain: impl Fn(&StatefulSet) -> Option<String>,
) -> Result<ObservedState, Failure> {
    let injected = ListParams::default().labels(&format!("{}=true", label::INJECTED));
    let pods = list_active_pods(client, namespace, &injected).await?;
    let mut other_pods = Vec::new();
    for account in backup_access::exposed_accounts(&pods) {
        other_pods.extend(list::<Pod>(client, namespace, &other_pods_of(account)).await?);
    }

    let all_sets: Vec<StatefulSet> = list_all(client, namespace).await?;
    let (mut sets, other_sets): (Vec<_>, Vec<_>) = all_sets.into_iter().partition(is_injected);
    let uninjected_sets = other_sets
        .iter()
        .filter(|_| opted_in)
        .filter_map(|set| explain(set).map(|reason| UninjectedSet { set: set.clone(), reason }))
        .collect();

    let mut leader_last_pods = list_leader_last_pods(client, namespace, default_rollout, &sets).await?;
    if !leader_last_pods.is_empty() {
        // Read the StatefulSets a second time, now that their pods have been read. Otherwise a pod could have a newer
        // revision than our copy of its StatefulSet, and would look outdated.
        sets = list_all(client, namespace).await?;
        sets.retain(is_injected);
        leader_last_pods.retain(|uid, _| {
            sets.iter().any(|set| set.metadata.uid.as_ref() == Some(uid) && is_leader_last(set, default_rollout))
        });
    }

    Ok(ObservedState {
        namespace: namespace.to_owned(),
        opted_in,
        sets,
        other_sets,
        uninjected_sets,
        leader_last_pods,
        pods,
        other_pods,
        services: list_all(client, namespace).await?,
        budgets: list_all(client, namespace).await?,
        role_bindings: list_all(client, namespace).await?,
        service_accounts: list_all(client, namespace).await?,
        now: Timestamp::now(),
    })
}

/// Selects the unfinished pods that use `account` and are not injected.
pub fn other_pods_of(account: &str) -> ListParams {
    ListParams::default()
        .labels(&format!("{}!=true", label::INJECTED))
        .fields(&format!("spec.serviceAccountName={account},status.phase!=Succeeded,status.phase!=Failed"))
}

fn is_injected(set: &StatefulSet) -> bool {
    set.labels().get(label::INJECTED).is_some_and(|value| value == "true")
}

/// Lists the pods of each StatefulSet that uses leader-last rollouts, keyed by the StatefulSet's UID.
///
/// This uses the StatefulSet's own selector, because pods that were created before the namespace was opted in have no
/// dkron-ha labels.
async fn list_leader_last_pods(
    client: &Client,
    namespace: &str,
    default_rollout: Option<RolloutMode>,
    sets: &[StatefulSet],
) -> Result<BTreeMap<String, Vec<Pod>>, Failure> {
    let mut pods_by_set = BTreeMap::new();
    for set in sets.iter().filter(|set| is_leader_last(set, default_rollout)) {
        let selector = set.spec.as_ref().and_then(|spec| Selector::try_from(spec.selector.clone()).ok());
        if let (Some(selector), Some(uid)) = (selector, &set.metadata.uid) {
            let pods = list_active_pods(client, namespace, &ListParams::default().labels_from(&selector)).await?;
            pods_by_set.insert(uid.clone(), pods);
        }
    }
    Ok(pods_by_set)
}

/// Lists the matching pods, except those in a terminal phase.
async fn list_active_pods(client: &Client, namespace: &str, params: &ListParams) -> Result<Vec<Pod>, Failure> {
    let mut pods: Vec<Pod> = list(client, namespace, params).await?;
    pods.retain(|pod| !has_finished(pod));
    Ok(pods)
}

fn has_finished(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

async fn list_all<K>(client: &Client, namespace: &str) -> Result<Vec<K>, Failure>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    list(client, namespace, &ListParams::default()).await
}

async fn list<K>(client: &Client, namespace: &str, params: &ListParams) -> Result<Vec<K>, Failure>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let list = Api::<K>::namespaced(client.clone(), namespace).list(params).await;
    list.map(|list| list.items).map_err(|error| Failure::new(format!("list {}", K::plural(&())), &error))
}
