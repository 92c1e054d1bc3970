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

use super::cluster::services_used_by;
use super::limited_list::{ReadError, Reader};
use super::observed::{ObservedState, UninjectedSet, has_managed_label, template_account};
use super::plain_leader::may_have_plain_leader;
use super::stopped_servers::may_need_record;
use crate::clusters::rollout::is_leader_last;
use crate::clusters::{Cluster, DkronSet, objects};
use crate::common::config::options::Options;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::selector::budget_selects;
use crate::common::names::{label, object};

/// Reads the objects of a namespace that the controller needs in order to plan its changes.
///
/// `defaults` are the installation's options. `explain` returns the reason why a StatefulSet is not injected, or `None`
/// if there is nothing to report.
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
        defaults: defaults.clone(),
        services: reader.list(&managed, |_| true).await?,
        service_accounts: reader.list(&managed, |_| true).await?,
        role_bindings: reader.list(&managed, |_| true).await?,
        ..ObservedState::default()
    };
    read_pods(reader, &mut observed).await?;
    read_sets(reader, &mut observed, &explain).await?;
    read_rollouts(reader, &mut observed).await?;
    if !observed.leader_last_pods.is_empty() {
        // Read the StatefulSets a second time, now that their pods have been read. Otherwise a pod could have a newer
        // revision than our copy of its StatefulSet, and would look outdated.
        read_sets(reader, &mut observed, &explain).await?;
        let uids: Vec<_> = leader_last_sets(&observed).iter().filter_map(|set| set.uid()).collect();
        observed.leader_last_pods.retain(|uid, _| uids.contains(uid));
    }
    read_cluster_objects(reader, &mut observed).await?;
    read_accounts(reader, &mut observed).await?;
    read_plain_clusters(reader, &mut observed).await?;
    Ok(ObservedState { now: Timestamp::now(), ..observed })
}

/// Reads the injected pods that have not finished. Keeps every server, but only one agent of each StatefulSet and one
/// of all other agents, because a namespace can have any number of them.
async fn read_pods(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let mut sets_with_kept_agent = BTreeSet::new();
    let is_needed = |pod: &mut Pod| {
        if pod.has_finished() {
            return false;
        }
        if pod.metadata.server_of().is_some() {
            return true;
        }
        // `insert` returns true only for the first agent of a StatefulSet.
        sets_with_kept_agent.insert(pod.metadata.owning_set().map(str::to_owned))
    };
    observed.pods = reader.list(&ListParams::default().labels(&format!("{}=true", label::INJECTED)), is_needed).await?;
    Ok(())
}

/// Reads the StatefulSets that run dkron, or that use one of the managed Services or `ServiceAccount`s. In a namespace
/// that is opted in, also collects the reasons why some of them are not injected.
async fn read_sets(
    reader: &mut Reader<'_>,
    observed: &mut ObservedState,
    explain: impl Fn(&StatefulSet) -> Option<String>,
) -> Result<(), ReadError> {
    let mut uninjected = Vec::new();
    let is_needed = |set: &mut StatefulSet| {
        let dkron_set = DkronSet::of(set, observed.objects(), &observed.defaults);
        if observed.opted_in
            && !dkron_set.is_some_and(DkronSet::is_injected)
            && let Some(reason) = explain(set)
        {
            uninjected.push(UninjectedSet { set: set.clone(), reason });
            return true;
        }
        dkron_set.is_some()
            || set.metadata.is_injected()
            || services_used_by(set).any(|name| find_by_name(&observed.services, &name).is_some())
            || template_account(set).is_some_and(|name| find_by_name(&observed.service_accounts, name).is_some())
    };
    observed.sets = reader.list(&ListParams::default(), is_needed).await?;
    observed.uninjected_sets = uninjected;
    Ok(())
}

/// The StatefulSets whose pods the controller replaces. It leaves those alone that `opt-out` is working on.
fn leader_last_sets(observed: &ObservedState) -> Vec<&StatefulSet> {
    let clusters = observed.managed_clusters();
    let injected = clusters.iter().filter_map(Cluster::set).filter(|set| set.next_pods.are_injected());
    injected
        .map(|set| set.object)
        .filter(|set| is_leader_last(set, observed.defaults.rollout))
        .filter(|set| !set.metadata.is_rollout_held())
        .collect()
}

/// Reads the pods of each StatefulSet that uses leader-last rollouts.
async fn read_rollouts(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let mut pods = BTreeMap::new();
    for set in leader_last_sets(observed) {
        pods.insert(set.uid().unwrap_or_default(), read_members(reader, set, |_| true).await?);
    }
    observed.leader_last_pods = pods;
    Ok(())
}

/// Reads the servers that are *plain*, which means not injected. Then reads the scheduler's Lease if one of them may
/// lead a cluster, or if the stop or start of a cluster's servers may have to be recorded there.
async fn read_plain_clusters(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let mut plain_servers = Vec::new();
    for set in observed.clusters().iter().filter_map(Cluster::set).filter(|set| set.has_plain_pods()) {
        // One plain server of each StatefulSet is enough to show that it has any.
        let mut has_plain_server = false;
        let is_needed = |pod: &Pod| {
            if has_plain_server || pod.metadata.is_injected() {
                return false;
            }
            has_plain_server = true;
            true
        };
        plain_servers.extend(read_members(reader, set.object, is_needed).await?);
    }
    observed.pods.extend(plain_servers);
    let needs_lease =
        |cluster: &Cluster<'_>| may_have_plain_leader(cluster) || may_need_record(cluster, Timestamp::now());
    if observed.clusters().iter().any(needs_lease) {
        reader.add_if_missing(&mut observed.leases, object::SCHEDULER_LEASE).await?;
    }
    Ok(())
}

/// Reads the unfinished pods of `set` for which `is_needed` returns true. Uses the StatefulSet's own selector, because
/// a plain pod has none of dkron-ha's labels.
async fn read_members(
    reader: &mut Reader<'_>,
    set: &StatefulSet,
    mut is_needed: impl FnMut(&Pod) -> bool,
) -> Result<Vec<Pod>, ReadError> {
    let selector = set.spec.as_ref().and_then(|spec| Selector::try_from(spec.selector.clone()).ok());
    let (Some(selector), Some(uid)) = (selector, &set.metadata.uid) else { return Ok(Vec::new()) };
    let is_member = |pod: &mut Pod| !pod.has_finished() && is_owned_by(pod, uid) && is_needed(pod);
    reader.list(&ListParams::default().labels_from(&selector), is_member).await
}

/// Reads the Services and `PodDisruptionBudget`s that have the name of one of ours, or that select a cluster's pods.
async fn read_cluster_objects(reader: &mut Reader<'_>, observed: &mut ObservedState) -> Result<(), ReadError> {
    let names: Vec<_> = observed.managed_clusters().iter().flat_map(Cluster::service_names).collect();
    for name in names {
        reader.add_if_missing::<Service>(&mut observed.services, &name).await?;
    }
    let clusters = observed.managed_clusters();
    let mut covered = BTreeSet::new();
    let is_needed = |other: &mut PodDisruptionBudget| {
        if has_managed_label(other) {
            return true;
        }
        // A user's budget is only kept if it is the first to select a cluster's pods, or has the name of one of ours.
        let covered_before = covered.len();
        let selected = clusters.iter().filter(|cluster| budget_selects(other, &cluster.pod_labels()));
        covered.extend(selected.map(|cluster| cluster.name));
        covered.len() > covered_before
            || clusters.iter().any(|cluster| objects::budget_name(cluster.name) == other.metadata.name())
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
