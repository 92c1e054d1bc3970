//! Collects the data for `dkron-ha status` from the Kubernetes API server, from every dkron server's wrapper, from the
//! leader's sidecar, and from dkron's HTTP API on one server per cluster.

mod webhook;

use std::collections::BTreeSet;

use anyhow::{anyhow, ensure};
use futures_util::future::{join, join3, try_join3};
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;

use crate::cli::cluster::api_client::{PodProxy, list, list_by_namespace, list_in, select_cluster, strip_kind_prefix};
use crate::cli::cluster::observe_health::{self, cluster_of_server, if_answered};
use crate::cli::commands::status::restarts::{NamespaceDetails, Workloads};
use crate::cli::commands::status::{ClusterStatus, ServerStatus, StatusReport};
use crate::cli::offline::MAX_PODS;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::label;
use crate::controller::observed::find_by_name;
use crate::dkron::Dkron;
use crate::health;
use webhook::{fetch_restarts, fetch_webhook};

/// The number of clusters, and of namespaces, that are queried at once.
const MAX_CONCURRENT_QUERIES: usize = 8;

/// Fetches the status of the dkron clusters in all namespaces.
///
/// # Errors
/// Fails if there is no cluster, or if the StatefulSets or pods cannot be listed.
pub async fn fetch_all_clusters(client: &Client) -> anyhow::Result<StatusReport> {
    let list_pods = async |selector: &str| list_by_namespace(client, "/api/v1/pods", selector, |_| true).await;
    let opted_in = format!("{}={}", label::INJECTION, label::INJECTION_ENABLED);
    let agents = format!("{},!{}", label::INJECTED, label::SERVER_OF);
    let list_sets = list_by_namespace(client, "/apis/apps/v1/statefulsets", "", |_| true);
    let objects = Box::pin(try_join3(list_sets, list_pods(label::SERVER_OF), list_pods(&agents)));
    let (objects, opted_in) = join(objects, list::<Namespace>(client, "/api/v1/namespaces", &opted_in)).await;
    let (mut sets, mut pods, agents) = objects?;
    // A user who may not list namespaces sees only the StatefulSets that have pods.
    let opted_in: BTreeSet<_> = opted_in.iter().flatten().map(|namespace| namespace.metadata.name()).collect();
    for (namespace, agents) in agents {
        pods.entry(namespace).or_default().extend(agents);
    }
    sets.retain(|namespace, sets| {
        let pods = pods.get(namespace).map_or(&[][..], Vec::as_slice);
        observe_health::mark_injected(sets, pods, opted_in.contains(&**namespace));
        sets.retain(|set| set.metadata.is_injected());
        !sets.is_empty()
    });
    let names: BTreeSet<_> = sets.keys().chain(pods.keys()).collect();
    let namespaces = names.into_iter().map(|namespace| Workloads {
        namespace,
        only_cluster: None,
        sets: sets.get(namespace).map_or(&[], Vec::as_slice),
        pods: pods.get(namespace).map_or(&[], Vec::as_slice),
        details: NamespaceDetails::default(),
    });
    let namespaces: Vec<_> = namespaces.collect();
    let has_cluster = namespaces.iter().any(|workloads| !cluster_names(*workloads).is_empty());
    ensure!(has_cluster, "found no injected dkron cluster in any namespace");
    Ok(fetch_report(client, &namespaces).await)
}

/// Fetches the status of the `requested` dkron cluster, or of all clusters in the namespace.
///
/// # Errors
/// Fails if there is no such cluster, or if the StatefulSets or pods cannot be listed.
pub async fn fetch_clusters(client: &Client, requested: Option<&str>) -> anyhow::Result<StatusReport> {
    let namespace = client.default_namespace();
    let (sets, pods, is_opted_in) = Box::pin(join3(
        list_in(client, namespace, ""),
        list_in(client, namespace, ""),
        observe_health::may_be_opted_in(client, namespace),
    ))
    .await;
    let (sets, pods): (&mut [StatefulSet], &[Pod]) = (&mut sets?, &pods?);
    observe_health::mark_injected(sets, pods, is_opted_in);
    let workloads = Workloads { namespace, only_cluster: None, sets, pods, details: NamespaceDetails::default() };
    let mut clusters = cluster_names(workloads);
    let mut selected = None;
    if requested.is_some() || clusters.is_empty() {
        // A StatefulSet that was created before its namespace opted in has no injected pod, so it is not detected as
        // a dkron cluster. The user can still request it by name.
        clusters.extend(requested.map(strip_kind_prefix).filter(|name| find_by_name(sets, name).is_some()));
        let description = format!("injected dkron cluster in namespace {namespace}");
        let hint =
            |error| anyhow!("{error}; to find out why a workload is not injected, run `dkron-ha check -n {namespace}`");
        selected = Some(select_cluster(requested, &clusters, &description).map_err(hint)?);
    }
    Ok(fetch_report(client, &[Workloads { only_cluster: selected.as_deref(), ..workloads }]).await)
}

/// Returns the names of the dkron clusters to show in one namespace.
fn cluster_names(workloads: Workloads<'_>) -> BTreeSet<&str> {
    if let Some(name) = workloads.only_cluster {
        return BTreeSet::from([name]);
    }
    observe_health::cluster_names(workloads.sets, workloads.pods)
}

async fn fetch_report(client: &Client, namespaces: &[Workloads<'_>]) -> StatusReport {
    let clusters = async {
        let budgets = namespaces.iter().map(|it| observe_health::read_budgets(client, it.namespace, it.pods));
        let budgets: Vec<_> = stream::iter(budgets).buffered(MAX_CONCURRENT_QUERIES).collect().await;
        let clusters = namespaces.iter().zip(&budgets).flat_map(|(&workloads, budgets)| {
            cluster_names(workloads).into_iter().map(move |name| fetch_cluster(client, workloads, budgets, name))
        });
        stream::iter(clusters).buffered(MAX_CONCURRENT_QUERIES).collect().await
    };
    let restarts = async {
        let webhook = fetch_webhook(client).await;
        let restarts = namespaces.iter().map(|&workloads| fetch_restarts(client, webhook.as_ref(), workloads));
        stream::iter(restarts).buffered(MAX_CONCURRENT_QUERIES).collect().await
    };
    let (clusters, restarts) = join(clusters, restarts).await;
    StatusReport { clusters, restarts }
}

async fn fetch_cluster(
    client: &Client,
    workloads: Workloads<'_>,
    budgets: &[PodDisruptionBudget],
    name: &str,
) -> ClusterStatus {
    let Workloads { namespace, sets, pods, .. } = workloads;
    let observed = observe_health::observe(client, namespace, name, sets, pods, budgets).await;
    let set = find_by_name(sets, name);
    let ordinals = set.map(StatefulSet::ordinals).unwrap_or_default();
    let desired = ordinals.take(MAX_PODS.into()).map(|ordinal| format!("{name}-{ordinal}"));
    let existing = pods.iter().filter(|pod| cluster_of_server(&pod.metadata) == Some(name));
    let mut names: Vec<_> = existing.map(|pod| pod.metadata.name().to_owned()).chain(desired).collect();
    // Sort by length first, so that `dkron-10` comes after `dkron-9`.
    names.sort_by_cached_key(|name| (name.len(), name.clone()));
    names.dedup();
    let to_server = |name: String| {
        let server = observed.servers.iter().find(|server| server.pod.name == name);
        let state =
            server.map_or_else(|| Err("the pod is not a running, injected server".into()), |it| it.state.clone());
        ServerStatus { pod: find_by_name(pods, &name).cloned(), name, state }
    };
    let servers: Vec<_> = names.into_iter().map(to_server).collect();
    let running = servers
        .iter()
        .filter_map(|server| Some((server.pod.as_ref()?, server.state.as_ref().ok().filter(|state| state.up)?)));
    // Ask one running dkron, preferably the leader.
    let (members, dispatched) = match running.max_by_key(|(_, state)| state.leads) {
        Some((pod, _)) => {
            let proxy = PodProxy::to_dkron(client, pod);
            let dkron = Dkron(&proxy);
            Box::pin(join(if_answered(dkron.members()), if_answered(dkron.dispatched_executions()))).await
        }
        None => (None, None),
    };
    ClusterStatus { set: set.cloned(), servers, members, dispatched, findings: health::findings(&observed), observed }
}
