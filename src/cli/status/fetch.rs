//! Collects the data for `dkron-ha status` from the Kubernetes API server, from every dkron server's wrapper, and from
//! dkron's HTTP API on one server per cluster.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use kube::Client;
use serde_json::{Value, json};

use crate::cli::api_client::{PodProxy, get, select_cluster, strip_kind_prefix};
use crate::cli::check::{array_items, object_name};
use crate::cli::offline::pods_for_workload;
use crate::cli::status::{ClusterStatus, ServerStatus};
use crate::common::names::{label, path};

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
    Ok(join_all(clusters.iter().map(|cluster| fetch_cluster(client, cluster, find_set(*cluster), pods))).await)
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

async fn fetch_cluster(client: &Client, cluster: &str, set: Value, pods: &Value) -> ClusterStatus {
    let desired_pods = pods_for_workload(&set);
    let existing_pods = array_items(pods).filter(|pod| cluster_of_server(pod) == Some(cluster));
    // Sort by length first, so that `dkron-10` comes after `dkron-9`.
    let names: BTreeSet<_> =
        existing_pods.chain(&desired_pods).map(object_name).map(|name| (name.len(), name)).collect();
    let servers = join_all(names.into_iter().map(|(_, name)| fetch_server(client, name, pods))).await;
    let members = fetch_members(client, &servers).await;
    ClusterStatus { title: format!("{}/{cluster}", client.default_namespace()), set, servers, members }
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
