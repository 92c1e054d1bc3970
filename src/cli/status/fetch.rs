//! Collects the data for `dkron-ha status` from the Kubernetes API server, from every dkron server's wrapper, from the
//! leader's sidecar, and from dkron's HTTP API on one server per cluster.

mod webhook;

use std::collections::BTreeSet;

use anyhow::{anyhow, ensure};
use futures_util::future::{join, try_join3};
use futures_util::{StreamExt as _, stream};
use kube::Client;
use tokio::time::timeout;

use crate::cli::api_client::list::list_by_namespace;
use crate::cli::api_client::{
    POD_TIMEOUT, PodProxy, get, object_name, select_cluster, strip_kind_prefix, with_stateful_set_kind,
};
use crate::cli::cluster_health::{self, cluster_of_server};
use crate::cli::offline::pods_for_workload;
use crate::cli::status::restarts::{NamespaceDetails, Workloads};
use crate::cli::status::{ClusterStatus, Report, ServerStatus};
use crate::common::names::label;
use crate::dkron::{Dkron, DkronError};
use crate::health;
use webhook::{fetch_restarts, fetch_webhook};

/// The number of clusters, and of namespaces, that are queried at once.
const MAX_CONCURRENT_QUERIES: usize = 8;

/// Fetches the status of the dkron clusters in all namespaces.
///
/// # Errors
/// Fails if there is no cluster, or if the StatefulSets or pods cannot be listed.
pub async fn fetch_all_clusters(client: &Client) -> anyhow::Result<Report> {
    let list = |path, selector| list_by_namespace(client, path, selector, |_| true);
    let agent_selector = format!("{},!{}", label::INJECTED, label::SERVER_OF);
    let (sets, mut pods, agents) = try_join3(
        list("/apis/apps/v1/statefulsets", label::INJECTED),
        list("/api/v1/pods", label::SERVER_OF),
        list("/api/v1/pods", &agent_selector),
    )
    .await?;
    for (namespace, agents) in agents {
        pods.entry(namespace).or_default().extend(agents);
    }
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
pub async fn fetch_clusters(client: &Client, requested: Option<&str>) -> anyhow::Result<Report> {
    let namespace = client.default_namespace();
    let set_list = get(client, &format!("/apis/apps/v1/namespaces/{namespace}/statefulsets")).await?;
    let pod_list = get(client, &format!("/api/v1/namespaces/{namespace}/pods")).await?;
    let [sets, pods] = [&set_list, &pod_list].map(|list| list["items"].as_array().map_or(&[][..], Vec::as_slice));
    let workloads = Workloads { namespace, only_cluster: None, sets, pods, details: NamespaceDetails::default() };
    let mut clusters = cluster_names(workloads);
    let mut selected = None;
    if requested.is_some() || clusters.is_empty() {
        // A StatefulSet that was created before its namespace opted in has no dkron-ha labels, so it is not detected as
        // a dkron cluster. The user can still request it by name.
        clusters.extend(sets.iter().map(object_name).filter(|name| requested.map(strip_kind_prefix) == Some(name)));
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
    cluster_health::find_clusters(workloads.sets, workloads.pods)
}

async fn fetch_report(client: &Client, namespaces: &[Workloads<'_>]) -> Report {
    let clusters = namespaces.iter().flat_map(|&workloads| {
        cluster_names(workloads).into_iter().map(move |name| fetch_cluster(client, workloads, name))
    });
    let clusters = stream::iter(clusters).buffered(MAX_CONCURRENT_QUERIES).collect();
    let restarts = async {
        let webhook = fetch_webhook(client).await;
        let restarts = namespaces.iter().map(|&workloads| fetch_restarts(client, webhook.as_ref(), workloads));
        stream::iter(restarts).buffered(MAX_CONCURRENT_QUERIES).collect().await
    };
    let (clusters, restarts) = join(clusters, restarts).await;
    Report { clusters, restarts }
}

async fn fetch_cluster(client: &Client, workloads: Workloads<'_>, name: &str) -> ClusterStatus {
    let Workloads { namespace, sets, pods, .. } = workloads;
    let observed = cluster_health::observe(client, namespace, name, sets, pods).await;
    let set = sets.iter().find(|set| object_name(set) == name).map(with_stateful_set_kind).unwrap_or_default();
    let desired_pods = pods_for_workload(&set);
    let existing_pods = pods.iter().filter(|pod| cluster_of_server(pod) == Some(name));
    // Sort by length first, so that `dkron-10` comes after `dkron-9`.
    let names: BTreeSet<_> =
        existing_pods.chain(&desired_pods).map(object_name).map(|name| (name.len(), name)).collect();
    let to_server = |(_, name): (usize, &str)| {
        let pod = pods.iter().find(|pod| object_name(pod) == name).cloned().unwrap_or_default();
        let server = observed.servers.iter().find(|server| server.pod.name == name);
        let state =
            server.map_or_else(|| Err("the pod is not a running, injected server".into()), |it| it.state.clone());
        ServerStatus { name: name.into(), pod, state }
    };
    let servers: Vec<_> = names.into_iter().map(to_server).collect();
    let running =
        servers.iter().filter_map(|server| Some((server, server.state.as_ref().ok().filter(|state| state.up)?)));
    // Ask one running dkron, preferably the leader.
    let (members, dispatched) = match running.max_by_key(|(_, state)| state.leads) {
        Some((server, _)) => {
            let proxy = PodProxy::to_dkron(client, &server.pod);
            let dkron = Dkron(&proxy);
            Box::pin(join(if_answered(dkron.members()), if_answered(dkron.dispatched_executions()))).await
        }
        None => (None, None),
    };
    ClusterStatus { set, servers, members, dispatched, findings: health::findings(&observed), observed }
}

async fn if_answered<V>(request: impl Future<Output = Result<V, DkronError>>) -> Option<V> {
    timeout(POD_TIMEOUT, request).await.ok()?.ok()
}
