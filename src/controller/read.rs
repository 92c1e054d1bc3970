//! Reads the observed state of one namespace from the API server.
//!
//! A namespace can have any number of objects that are not dkron-ha's. They are not requested where a selector can
//! exclude them, and are otherwise dropped as they arrive, unless a decision depends on them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{ClusterRole, Role, RoleBinding};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::core::Selector;
use kube::{Api, Client, ResourceExt as _};

use super::cluster::{find_clusters, headless_service_name};
use super::observed::{ObservedState, UninjectedSet, find_by_name, has_managed_label, is_managed, template_account};
use super::own_rights::{self, Grant};
use super::reader::{ReadError, Reader, named};
use super::rollout::is_leader_last;
use super::{accounts, backup_access, budget};
use crate::common::config::options::RolloutMode;
use crate::common::k8s::leader_service;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::{label, object};

/// Reads the objects of a namespace that the controller needs in order to plan its changes.
///
/// `default_rollout` is the rollout mode of StatefulSets whose pod template has no annotation `dkron-ha.io/rollout`.
/// `explain` returns the reason why a StatefulSet is not injected, or `None` if there is nothing to report.
pub async fn observe(
    client: &Client,
    namespace: &str,
    opted_in: bool,
    default_rollout: Option<RolloutMode>,
    explain: impl Fn(&StatefulSet) -> Option<String>,
) -> Result<ObservedState, ReadError> {
    let reader = &mut Reader::new(client, namespace);
    let managed = ListParams::default().labels(&format!("{}={}", label::MANAGED_BY, object::CONTROLLER));
    let mut observed = ObservedState {
        namespace: namespace.to_owned(),
        opted_in,
        services: reader.list(&managed, |_| true).await?,
        service_accounts: reader.list(&managed, |_| true).await?,
        ..ObservedState::default()
    };
    read_pods(reader, &mut observed).await?;
    read_sets(reader, &mut observed, explain).await?;
    read_rollouts(reader, &mut observed, default_rollout).await?;
    read_cluster_objects(reader, &mut observed).await?;
    read_accounts(reader, &mut observed).await?;
    read_own_rights(client, reader, &mut observed).await?;
    Ok(ObservedState { now: Timestamp::now(), ..observed })
}

/// Selects the unfinished pods that use `account` and are not injected.
pub fn other_pods_of(account: &str) -> ListParams {
    ListParams::default()
        .labels(&format!("{}!=true", label::INJECTED))
        .fields(&format!("spec.serviceAccountName={account},status.phase!=Succeeded,status.phase!=Failed"))
}

fn injected() -> ListParams {
    ListParams::default().labels(&format!("{}=true", label::INJECTED))
}

async fn read_pods(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let mut agents = BTreeSet::new();
    let is_needed = |pod: &Pod| {
        let is_server = pod.metadata.server_of().is_some();
        !pod.has_finished() && (is_server || agents.insert(backup_access::AgentTraits::of(pod)))
    };
    observed.pods = reader.list(&injected(), is_needed).await?;
    Ok(())
}

async fn read_sets(
    reader: &mut Reader<'_>,
    observed: &mut ObservedState,
    explain: impl Fn(&StatefulSet) -> Option<String>,
) -> Result<(), ReadError> {
    let mut reasons = BTreeMap::new();
    let is_needed = |set: &StatefulSet| {
        if set.metadata.is_injected() {
            return true;
        }
        if let Some(reason) = observed.opted_in.then(|| explain(set)).flatten() {
            reasons.insert(set.name_any(), reason);
            return true;
        }
        find_by_name(&observed.services, headless_service_name(set)).is_some()
            || template_account(set).is_some_and(|name| find_by_name(&observed.service_accounts, name).is_some())
    };
    let sets = reader.list(&ListParams::default(), is_needed).await?;
    (observed.sets, observed.other_sets) = sets.into_iter().partition(|set| set.metadata.is_injected());
    for set in &observed.other_sets {
        let reason = reasons.remove(set.metadata.name());
        observed.uninjected_sets.extend(reason.map(|reason| UninjectedSet { set: set.clone(), reason }));
    }
    Ok(())
}

/// Reads the pods of each StatefulSet that uses leader-last rollouts.
///
/// This uses the StatefulSet's own selector, because pods that were created before the namespace was opted in have no
/// dkron-ha labels.
async fn read_rollouts(
    reader: &mut Reader<'_>,
    observed: &mut ObservedState,
    default_rollout: Option<RolloutMode>,
) -> Result<(), ReadError> {
    for set in observed.sets.iter().filter(|set| is_leader_last(set, default_rollout)) {
        let selector = set.spec.as_ref().and_then(|spec| Selector::try_from(spec.selector.clone()).ok());
        if let (Some(selector), Some(uid)) = (selector, &set.metadata.uid) {
            let is_member = |pod: &Pod| !pod.has_finished() && is_owned_by(pod, uid);
            let pods = reader.list(&ListParams::default().labels_from(&selector), is_member).await?;
            observed.leader_last_pods.insert(uid.clone(), pods);
        }
    }
    if !observed.leader_last_pods.is_empty() {
        // Read the StatefulSets a second time, now that their pods have been read. Otherwise a pod could have a newer
        // revision than our copy of its StatefulSet, and would look outdated.
        let sets: Vec<StatefulSet> = reader.list(&injected(), |_| true).await?;
        observed.leader_last_pods.retain(|uid, _| {
            sets.iter().any(|set| set.metadata.uid.as_ref() == Some(uid) && is_leader_last(set, default_rollout))
        });
        observed.sets = sets;
    }
    Ok(())
}

/// Reads the Services and `PodDisruptionBudget`s that have the name of one of ours, or that select a cluster's pods.
async fn read_cluster_objects(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let clusters = find_clusters(observed);
    for cluster in &clusters {
        for name in [&cluster.service_name, &leader_service::name(&cluster.name)] {
            reader.add_if_missing::<Service>(&mut observed.services, name).await?;
        }
    }
    let mut covered = BTreeSet::new();
    let is_needed = |other: &PodDisruptionBudget| {
        if has_managed_label(other) {
            return true;
        }
        let covered_before = covered.len();
        let selected = clusters.iter().filter(|cluster| budget::selects(other, &cluster.pod_labels));
        covered.extend(selected.map(|cluster| &cluster.name));
        covered.len() > covered_before
            || clusters.iter().any(|cluster| budget::name(&cluster.name) == other.metadata.name())
    };
    observed.budgets = reader.list(&ListParams::default(), is_needed).await?;
    Ok(())
}

/// Reads the `ServiceAccount`s that have the name of one of ours, and the other pods that use an account of the servers.
async fn read_accounts(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    for name in [object::SERVER_ACCOUNT, object::AGENT_ACCOUNT] {
        reader.add_if_missing(&mut observed.service_accounts, name).await?;
    }
    for account in backup_access::exposed_accounts(&observed.pods) {
        // One pod of each injected StatefulSet is enough, and one of all the rest.
        let owner = |pod: &Pod| observed.sets.iter().position(|set| is_owned_by(pod, &set.uid().unwrap_or_default()));
        let mut owners = BTreeSet::new();
        observed.other_pods.extend(reader.list(&other_pods_of(account), |pod| owners.insert(owner(pod))).await?);
    }
    Ok(())
}

/// Reads the `RoleBinding`s, and finds the servers' own `ServiceAccount`s that one of them allows to patch pods.
async fn read_own_rights(
    client: &Client,
    reader: &mut Reader<'_>,
    observed: &mut ObservedState,
) -> Result<(), ReadError> {
    let own_accounts = accounts::custom_server_accounts(observed);
    let mut grants = BTreeSet::new();
    let mut has_default = false;
    let is_needed = |binding: &RoleBinding| {
        grants.extend(own_rights::grants(binding, &observed.namespace, &own_accounts));
        let is_first_for_default = !has_default && accounts::binds_default_account(binding);
        has_default |= is_first_for_default;
        is_managed(binding) || object::BOUND_ROLES.contains(&binding.metadata.name()) || is_first_for_default
    };
    let role_bindings = reader.list(&ListParams::default(), is_needed).await?;

    let mut patching = BTreeSet::new();
    for Grant { account, role, is_cluster_role } in grants {
        if patching.contains(account) {
            continue;
        }
        let is_allowed = if is_cluster_role {
            let allows = |role: &ClusterRole| own_rights::allow_patching_pods(role.rules.as_deref());
            !reader.list_from(&Api::all(client.clone()), &named(&role), allows).await?.is_empty()
        } else {
            let allows = |role: &Role| own_rights::allow_patching_pods(role.rules.as_deref());
            !reader.list(&named(&role), allows).await?.is_empty()
        };
        patching.extend(is_allowed.then(|| account.to_owned()));
    }
    observed.role_bindings = role_bindings;
    observed.accounts_that_patch_pods = patching;
    Ok(())
}

fn is_owned_by(pod: &Pod, uid: &str) -> bool {
    pod.owner_references().iter().any(|owner| owner.uid == uid)
}
