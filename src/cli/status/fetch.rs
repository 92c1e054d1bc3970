//! Collects the data for `dkron-ha status` from the Kubernetes API server, from every dkron server's wrapper, from the
//! leader's sidecar, and from dkron's HTTP API on one server per cluster.

use std::collections::BTreeSet;

use anyhow::ensure;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};

use crate::cli::api_client::{PodProxy, get, select_cluster, strip_kind_prefix};
use crate::cli::check::{ApiError, array_items, object_name, str_or_empty};
use crate::cli::offline::pods_for_workload;
use crate::cli::status::{ClusterStatus, ServerStatus};
use crate::common::names::{label, path};
use crate::job_runs::status::JobsStatus;

/// The number of clusters that are queried at once across namespaces.
const MAX_CONCURRENT_CLUSTERS: usize = 8;

/// Fetches the status of the dkron clusters in all namespaces.
///
/// # Errors
/// Fails if there is no cluster, or if the StatefulSets or pods cannot be listed.
pub async fn fetch_all_clusters(client: &Client) -> anyhow::Result<Vec<ClusterStatus>> {
    let set_list = get(client, &format!("/apis/apps/v1/statefulsets?labelSelector={}", label::INJECTED)).await?;
    let pod_list = get(client, &format!("/api/v1/pods?labelSelector={}", label::SERVER_OF)).await?;
    let sets = array_items(&set_list["items"]);
    let pods = array_items(&pod_list["items"]);
    let of_sets =
        sets.clone().filter_map(|set| Some(ClusterName::new(set, cluster_of_server(&set["spec"]["template"])?)));
    let of_pods = pods.clone().filter_map(|pod| Some(ClusterName::new(pod, cluster_of_server(pod)?)));
    let clusters: BTreeSet<_> = of_sets.chain(of_pods).collect();
    ensure!(!clusters.is_empty(), "found no injected dkron cluster in any namespace");
    let fetch = async |cluster: ClusterName<'_>| {
        let is_in_namespace = |object: &&Value| object["metadata"]["namespace"] == cluster.namespace;
        let set = sets.clone().filter(is_in_namespace).find(|set| object_name(set) == cluster.name);
        let pods = pods.clone().filter(is_in_namespace).cloned().collect();
        fetch_cluster(client, cluster, set.map(with_stateful_set_kind).unwrap_or_default(), &pods).await
    };
    Ok(stream::iter(clusters).map(fetch).buffered(MAX_CONCURRENT_CLUSTERS).collect().await)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ClusterName<'a> {
    namespace: &'a str,
    name: &'a str,
}

impl<'a> ClusterName<'a> {
    /// The cluster `name` in the namespace of `object`.
    fn new(object: &'a Value, name: &'a str) -> Self {
        Self { namespace: str_or_empty(&object["metadata"]["namespace"]), name }
    }
}

/// Fetches the status of the `requested` dkron cluster, or of all clusters in the namespace.
///
/// # Errors
/// Fails if there is no such cluster, or if the StatefulSets or pods cannot be listed.
pub async fn fetch_clusters(client: &Client, requested: Option<&str>) -> anyhow::Result<Vec<ClusterStatus>> {
    let namespace = client.default_namespace();
    let set_list = get(client, &format!("/apis/apps/v1/namespaces/{namespace}/statefulsets")).await?;
    let pod_list = get(client, &format!("/api/v1/namespaces/{namespace}/pods")).await?;
    let sets = &set_list["items"];
    let pods = &pod_list["items"];
    let templates = array_items(sets).map(|set| &set["spec"]["template"]);
    let mut clusters: BTreeSet<_> = templates.chain(array_items(pods)).filter_map(cluster_of_server).collect();
    if requested.is_some() || clusters.is_empty() {
        // A StatefulSet that was created before its namespace opted in has no dkron-ha labels, so it is not detected as
        // a dkron cluster. The user can still request it by name.
        clusters
            .extend(array_items(sets).map(object_name).filter(|name| requested.map(strip_kind_prefix) == Some(name)));
        let description = format!("injected dkron cluster in namespace {namespace}");
        let selected = select_cluster(requested, &clusters, &description)?;
        clusters.retain(|cluster| *cluster == selected);
    }
    let find_set =
        |name| array_items(sets).find(|set| object_name(set) == name).map(with_stateful_set_kind).unwrap_or_default();
    let fetch = |name| fetch_cluster(client, ClusterName { namespace, name }, find_set(name), pods);
    Ok(join_all(clusters.into_iter().map(fetch)).await)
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

async fn fetch_cluster(client: &Client, cluster: ClusterName<'_>, set: Value, pods: &Value) -> ClusterStatus {
    let desired_pods = pods_for_workload(&set);
    let existing_pods = array_items(pods).filter(|pod| cluster_of_server(pod) == Some(cluster.name));
    // Sort by length first, so that `dkron-10` comes after `dkron-9`.
    let names: BTreeSet<_> =
        existing_pods.chain(&desired_pods).map(object_name).map(|name| (name.len(), name)).collect();
    let servers = join_all(names.into_iter().map(|(_, name)| fetch_server(client, name, pods))).await;
    let members = fetch_members(client, &servers).await;
    let (namespace, name) = (cluster.namespace.into(), cluster.name.into());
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

async fn fetch_server(client: &Client, name: &str, pods: &Value) -> ServerStatus {
    let pod = array_items(pods).find(|pod| object_name(pod) == name).cloned().unwrap_or_default();
    let response = match cluster_of_server(&pod) {
        Some(_) => PodProxy::to_wrapper(client, &pod).get(path::STATE).await.map_err(|error| error.message),
        None => Err("the pod is not labelled as an injected server".into()),
    };
    let state = response.and_then(|body| serde_json::from_value(body).map_err(|_| "invalid response".into()));
    ServerStatus { name: name.into(), pod, state }
}

/// Fetches the Serf members from one running dkron, preferably the leader.
async fn fetch_members(client: &Client, servers: &[ServerStatus]) -> Option<Vec<Value>> {
    let running =
        servers.iter().filter_map(|server| Some((server, server.state.as_ref().ok().filter(|state| state.up)?)));
    let (server, _) = running.max_by_key(|(_, state)| state.leads)?;
    let members = PodProxy::to_dkron(client, &server.pod).get("/v1/members").await.ok()?;
    serde_json::from_value(members).ok()
}
