//! Reads the observed state of one namespace from the API server.
//!
//! A namespace can have any number of objects that are not dkron-ha's. They are not requested where a selector can
//! exclude them, and are otherwise dropped as they arrive, unless a decision depends on them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::core::Selector;
use kube::{Client, ResourceExt as _};

use super::cluster::{find_clusters, services_used_by};
use super::limited_list::{ReadError, Reader};
use super::observed::{ObservedState, UninjectedSet, find_by_name, has_managed_label, template_account};
use super::rollout::is_leader_last;
use super::{disruption_budget, earlier_role_bindings, injected_sets};
use crate::common::config::options::Options;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::{label, object};

/// Reads the objects of a namespace that the controller needs in order to plan its changes.
///
/// `defaults` are the installation's options. `explain` returns the reason why a StatefulSet is not injected, or `None` if there is nothing to report.
pub async fn observe(
    client: &Client,
    namespace: &str,
    opted_in: bool,
    defaults: &Options,
    explain: impl Fn(&StatefulSet) -> Option<String>,
) -> Result<ObservedState, ReadError> {
    let reader = &mut Reader::new(client, namespace);
    let managed = ListParams::default().labels(&format!("{}={}", label::MANAGED_BY, object::CONTROLLER));
    let mut observed = ObservedState {
        namespace: namespace.to_owned(),
        opted_in,
        services: reader.list(&managed, |_| true).await?,
        service_accounts: reader.list(&managed, |_| true).await?,
        role_bindings: reader.list(&managed, |_| true).await?,
        ..ObservedState::default()
    };
    read_pods(reader, &mut observed).await?;
    read_sets(reader, &mut observed, defaults, explain).await?;
    read_rollouts(reader, &mut observed, defaults).await?;
    read_cluster_objects(reader, &mut observed).await?;
    read_accounts(reader, &mut observed).await?;
    Ok(ObservedState { now: Timestamp::now(), ..observed })
}

async fn read_pods(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let mut agents = BTreeSet::new();
    let is_needed = |pod: &mut Pod| {
        let kind =
            [earlier_role_bindings::dependent_account(pod), pod.metadata.owning_set()].map(|it| it.map(str::to_owned));
        !pod.has_finished() && (pod.metadata.server_of().is_some() || agents.insert(kind))
    };
    observed.pods = reader.list(&ListParams::default().labels(&format!("{}=true", label::INJECTED)), is_needed).await?;
    Ok(())
}

async fn read_sets(
    reader: &mut Reader<'_>,
    observed: &mut ObservedState,
    defaults: &Options,
    explain: impl Fn(&StatefulSet) -> Option<String>,
) -> Result<(), ReadError> {
    let mut reasons = BTreeMap::new();
    let is_needed = |set: &mut StatefulSet| {
        injected_sets::mark(set, &observed.pods, observed.opted_in, defaults);
        if set.metadata.is_injected() {
            return true;
        }
        if let Some(reason) = observed.opted_in.then(|| explain(set)).flatten() {
            reasons.insert(set.name_any(), reason);
            return true;
        }
        services_used_by(set).any(|name| find_by_name(&observed.services, &name).is_some())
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
    defaults: &Options,
) -> Result<(), ReadError> {
    for set in observed.sets.iter().filter(|set| is_leader_last(set, defaults.rollout)) {
        let selector = set.spec.as_ref().and_then(|spec| Selector::try_from(spec.selector.clone()).ok());
        if let (Some(selector), Some(uid)) = (selector, &set.metadata.uid) {
            let is_member = |pod: &mut Pod| !pod.has_finished() && is_owned_by(pod, uid);
            let pods = reader.list(&ListParams::default().labels_from(&selector), is_member).await?;
            observed.leader_last_pods.insert(uid.clone(), pods);
        }
    }
    if !observed.leader_last_pods.is_empty() {
        // Read the StatefulSets a second time, now that their pods have been read. Otherwise a pod could have a newer
        // revision than our copy of its StatefulSet, and would look outdated.
        let is_injected = |set: &mut StatefulSet| {
            injected_sets::mark(set, &observed.pods, observed.opted_in, defaults);
            set.metadata.is_injected()
        };
        let sets = reader.list(&ListParams::default(), is_injected).await?;
        observed.leader_last_pods.retain(|uid, _| {
            sets.iter().any(|set| set.metadata.uid.as_ref() == Some(uid) && is_leader_last(set, defaults.rollout))
        });
        observed.sets = sets;
    }
    Ok(())
}

/// Reads the Services and `PodDisruptionBudget`s that have the name of one of ours, or that select a cluster's pods.
async fn read_cluster_objects(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let clusters = find_clusters(observed);
    for cluster in &clusters {
        for name in cluster.service_names() {
            reader.add_if_missing::<Service>(&mut observed.services, &name).await?;
        }
    }
    let mut covered = BTreeSet::new();
    let is_needed = |other: &mut PodDisruptionBudget| {
        if has_managed_label(other) {
            return true;
        }
        let covered_before = covered.len();
        let selected = clusters.iter().filter(|cluster| disruption_budget::selects(other, &cluster.pod_labels));
        covered.extend(selected.map(|cluster| &cluster.name));
        covered.len() > covered_before
            || clusters.iter().any(|cluster| disruption_budget::name(&cluster.name) == other.metadata.name())
    };
    observed.budgets = reader.list(&ListParams::default(), is_needed).await?;
    Ok(())
}

/// Reads the `ServiceAccount`s, the `RoleBinding`s and the Secret that have the name of one of ours.
async fn read_accounts(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    for name in object::ACCOUNTS {
        reader.add_if_missing(&mut observed.service_accounts, name).await?;
    }
    for name in object::BOUND_ROLES {
        reader.add_if_missing(&mut observed.role_bindings, name).await?;
    }
    reader.add_if_missing(&mut observed.secrets, object::TOKEN_SECRET).await
}

fn is_owned_by(pod: &Pod, uid: &str) -> bool {
    pod.owner_references().iter().any(|owner| owner.uid == uid)
}
