//! Collects the data for `dkron-ha status` from the Kubernetes API server, from every dkron server's wrapper, from the
//! leader's sidecar, and from dkron's HTTP API on one server per cluster.

mod webhook;

use anyhow::anyhow;
use futures_util::future::{join, join3};
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;

use crate::cli::cluster::all_namespaces::AllNamespaces;
use crate::cli::cluster::api_client::{PodProxy, list_in};
use crate::cli::cluster::observe_health::{self, if_answered};
use crate::cli::cluster::select::{find_clusters, select, strip_kind_prefix};
use crate::cli::commands::status::restarts::{NamespaceDetails, Workloads};
use crate::cli::commands::status::{ClusterStatus, ServerStatus, StatusReport};
use crate::cli::offline::MAX_PODS;
use crate::clusters::{Cluster, NamespaceObjects};
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::stateful_set::StatefulSetExt as _;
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
    let all = AllNamespaces::read(client).await?;
    let namespaces = all.names().into_iter().map(|namespace| Shown::new(namespace, all.objects(namespace)));
    let namespaces: Vec<_> =
        namespaces.filter(|it| !it.workloads.pods.is_empty() || it.clusters().next().is_some()).collect();
    Ok(fetch_report(client, &namespaces).await)
}

/// What to show of one namespace.
struct Shown<'a> {
    workloads: Workloads<'a>,
    all_clusters: Vec<Cluster<'a>>,
}

impl<'a> Shown<'a> {
    fn new(namespace: &'a str, objects: NamespaceObjects<'a>) -> Self {
        let NamespaceObjects { sets, pods, .. } = objects;
        let workloads = Workloads { namespace, only_cluster: None, sets, pods, details: NamespaceDetails::default() };
        Self { workloads, all_clusters: find_clusters(objects) }
    }

    /// A plain cluster is only shown if the user has named it.
    fn clusters(&self) -> impl Iterator<Item = &Cluster<'a>> {
        let only_cluster = self.workloads.only_cluster;
        self.all_clusters.iter().filter(move |it| only_cluster.map_or(it.is_injected(), |name| name == it.name))
    }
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
    let (sets, pods) = (sets?, pods?);
    let mut shown = Shown::new(namespace, NamespaceObjects { is_opted_in, sets: &sets, pods: &pods });
    if requested.is_some() || shown.clusters().next().is_none() {
        let mut candidates = shown.all_clusters.clone();
        candidates.retain(|it| it.is_injected() || requested.map(strip_kind_prefix) == Some(it.name));
        let description = format!("injected dkron cluster in namespace {namespace}");
        let hint =
            |error| anyhow!("{error}; to find out why a workload is not injected, run `dkron-ha check -n {namespace}`");
        shown.workloads.only_cluster = Some(select(requested, candidates, &description).map_err(hint)?.name);
    }
    Ok(fetch_report(client, &[shown]).await)
}

/// Queries the clusters, and meanwhile finds the pods that need a restart.
async fn fetch_report(client: &Client, namespaces: &[Shown<'_>]) -> StatusReport {
    let clusters = async {
        let budgets =
            namespaces.iter().map(|it| observe_health::read_budgets(client, it.workloads.namespace, it.workloads.pods));
        let budgets: Vec<_> = stream::iter(budgets).buffered(MAX_CONCURRENT_QUERIES).collect().await;
        let clusters = namespaces.iter().zip(&budgets).flat_map(|(shown, budgets)| {
            shown.clusters().map(move |cluster| fetch_cluster(client, shown, budgets, cluster))
        });
        stream::iter(clusters).buffered(MAX_CONCURRENT_QUERIES).collect().await
    };
    let restarts = async {
        let webhook = fetch_webhook(client).await;
        let restarts = namespaces.iter().map(|shown| fetch_restarts(client, webhook.as_ref(), shown.workloads));
        stream::iter(restarts).buffered(MAX_CONCURRENT_QUERIES).collect().await
    };
    let (clusters, restarts) = join(clusters, restarts).await;
    StatusReport { clusters, restarts }
}

async fn fetch_cluster(
    client: &Client,
    shown: &Shown<'_>,
    budgets: &[PodDisruptionBudget],
    cluster: &Cluster<'_>,
) -> ClusterStatus {
    let Workloads { namespace, pods, .. } = shown.workloads;
    let observed = observe_health::observe(client, namespace, cluster, &shown.all_clusters, pods, budgets).await;
    let set = cluster.set().map(|set| set.object);
    let to_server = |name: String| {
        let server = observed.servers.iter().find(|server| server.pod.name == name);
        let state =
            server.map_or_else(|| Err("the pod is not a running, injected server".into()), |it| it.state.clone());
        ServerStatus { pod: find_by_name(pods, &name).cloned(), name, state }
    };
    let servers: Vec<_> = server_names(cluster, set).into_iter().map(to_server).collect();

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

/// The names of the injected server pods, and of those that the StatefulSet should have.
fn server_names(cluster: &Cluster<'_>, set: Option<&StatefulSet>) -> Vec<String> {
    let ordinals = set.map(StatefulSet::ordinals).unwrap_or_default();
    let desired = ordinals.take(MAX_PODS.into()).map(|ordinal| format!("{}-{ordinal}", cluster.name));
    let mut names: Vec<_> =
        cluster.injected_servers().map(|pod| pod.metadata.name().to_owned()).chain(desired).collect();
    // Sort by length first, so that `dkron-10` comes after `dkron-9`.
    names.sort_by_cached_key(|name| (name.len(), name.clone()));
    names.dedup();
    names
}
