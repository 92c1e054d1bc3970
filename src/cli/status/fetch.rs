//! Collects the data for `dkron-ha status` from the Kubernetes API server, from every dkron server's wrapper, from the
//! leader's sidecar, and from dkron's HTTP API on one server per cluster.

pub mod list;
mod webhook;

use std::collections::BTreeSet;

use anyhow::ensure;
use futures_util::future::{join, join_all, try_join3};
use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cli::api_client::{POD_TIMEOUT, PodProxy, get, select_cluster, strip_kind_prefix};
use crate::cli::check::{ApiError, object_name};
use crate::cli::offline::pods_for_workload;
use crate::cli::status::restarts::{NamespaceDetails, Workloads};
use crate::cli::status::{ClusterStatus, Report, ServerStatus};
use crate::common::names::{label, path};
use crate::dkron::Dkron;
use crate::dkron::types::Member;
use crate::job_runs::status::JobsStatus;
use list::list_by_namespace;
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
        selected = Some(select_cluster(requested, &clusters, &description)?);
    }
    Ok(fetch_report(client, &[Workloads { only_cluster: selected.as_deref(), ..workloads }]).await)
}

/// Returns the names of the dkron clusters to show in one namespace.
fn cluster_names(workloads: Workloads<'_>) -> BTreeSet<&str> {
    if let Some(name) = workloads.only_cluster {
        return BTreeSet::from([name]);
    }
    let templates = workloads.sets.iter().map(|set| &set["spec"]["template"]);
    templates.chain(workloads.pods).filter_map(cluster_of_server).collect()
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

/// Adds `apiVersion` and `kind` to a StatefulSet. The API server omits them from the items of a list.
pub fn with_stateful_set_kind(set: &Value) -> Value {
    let mut set = set.clone();
    json_patch::merge(&mut set, &json!({"apiVersion": "apps/v1", "kind": "StatefulSet"}));
    set
}

/// Returns the name of the cluster if a pod or pod template is labelled as a dkron server and has not opted out.
fn cluster_of_server(pod: &Value) -> Option<&str> {
    let labels = &pod["metadata"]["labels"];
    labels[label::SERVER_OF].as_str().filter(|_| labels[label::INJECT] != "false")
}

async fn fetch_cluster(client: &Client, workloads: Workloads<'_>, cluster: &str) -> ClusterStatus {
    let Workloads { namespace, sets, pods, .. } = workloads;
    let set = sets.iter().find(|set| object_name(set) == cluster).map(with_stateful_set_kind).unwrap_or_default();
    let desired_pods = pods_for_workload(&set);
    let existing_pods = pods.iter().filter(|pod| cluster_of_server(pod) == Some(cluster));
    // Sort by length first, so that `dkron-10` comes after `dkron-9`.
    let names: BTreeSet<_> =
        existing_pods.chain(&desired_pods).map(object_name).map(|name| (name.len(), name)).collect();
    let servers = join_all(names.into_iter().map(|(_, name)| fetch_server(client, name, pods))).await;
    let members = fetch_members(client, &servers).await;
    let (namespace, name) = (namespace.into(), cluster.into());
    let mut status =
        ClusterStatus { namespace, name, set, servers, members, jobs: None, observed_at: Timestamp::now() };
    if let Some(leader) = status.servers.iter().find(|server| status.leader() == Some(&server.name)) {
        let jobs = match cluster_of_server(&leader.pod) {
            Some(_) => fetch_jobs_status(client, &leader.pod).await.map_err(|error| error.message),
            None => Err("the leader is not injected".into()),
        };
        status.jobs = Some(jobs);
    }
    status
}

/// Asks the sidecar in the leader's pod whether jobs are running.
///
/// # Errors
/// Fails if the sidecar cannot be reached. The status is 404 if it is from a release that does not monitor jobs.
pub async fn fetch_jobs_status(client: &Client, leader: &Value) -> Result<JobsStatus, ApiError> {
    let pod = object_name(leader);
    let body = PodProxy::to_sidecar(client, leader).get(path::JOBS_STATUS).await.map_err(|error| {
        let message = match error.status {
            404 => format!("the sidecar of {pod} is too old to monitor jobs; restart the servers"),
            _ => format!("cannot query the sidecar of {pod}: {}", error.message),
        };
        ApiError { message, ..error }
    })?;
    serde_json::from_value(body).map_err(|_| ApiError { status: 0, message: format!("invalid response from {pod}") })
}

async fn fetch_server(client: &Client, name: &str, pods: &[Value]) -> ServerStatus {
    let pod = pods.iter().find(|pod| object_name(pod) == name).cloned().unwrap_or_default();
    let response = match cluster_of_server(&pod) {
        Some(_) => PodProxy::to_wrapper(client, &pod).get(path::STATE).await.map_err(|error| error.message),
        None => Err("the pod is not labelled as an injected server".into()),
    };
    let state = response.and_then(|body| serde_json::from_value(body).map_err(|_| "invalid response".into()));
    ServerStatus { name: name.into(), pod, state }
}

/// Fetches the Serf members from one running dkron, preferably the leader.
async fn fetch_members(client: &Client, servers: &[ServerStatus]) -> Option<Vec<Member>> {
    let running =
        servers.iter().filter_map(|server| Some((server, server.state.as_ref().ok().filter(|state| state.up)?)));
    let (server, _) = running.max_by_key(|(_, state)| state.leads)?;
    timeout(POD_TIMEOUT, Dkron(&PodProxy::to_dkron(client, &server.pod)).members()).await.ok()?.ok()
}
