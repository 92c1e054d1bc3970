//! Asks Kubernetes, each wrapper and one dkron how a cluster is.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use kube::Client;
use serde_json::{Value, json};

use crate::cli::api_client::{Proxy, choose, get};
use crate::cli::check::{each, name};
use crate::cli::offline::pods_of;
use crate::cli::status::{Server, Status};
use crate::common::names::{label, path};

/// The named cluster, or all of the namespace.
///
/// # Errors
/// There is none, or the API server does not tell.
pub async fn read(client: &Client, named: Option<&str>) -> anyhow::Result<Vec<Status>> {
    let namespace = client.default_namespace();
    let sets = get(client, &format!("/apis/apps/v1/namespaces/{namespace}/statefulsets")).await?;
    let pods = get(client, &format!("/api/v1/namespaces/{namespace}/pods")).await?;
    let (sets, pods) = (&sets["items"], &pods["items"]);
    let templates = each(sets).map(|set| &set["spec"]["template"]);
    let mut found: BTreeSet<_> = templates.chain(each(pods)).filter_map(server_of).collect();
    if named.is_some() || found.is_empty() {
        // Also one that is older than the opt-in.
        found.extend(each(sets).map(name).filter(|set| named.map(crate::cli::api_client::bare_name) == Some(set)));
        let one = choose(named, &found, &format!("injected dkron cluster in the namespace {namespace}"))?;
        found.retain(|cluster| *cluster == one);
    }
    let set = |cluster| each(sets).find(|set| name(set) == cluster).map(with_kind).unwrap_or_default();
    Ok(join_all(found.iter().map(|cluster| status(client, cluster, set(*cluster), pods))).await)
}

/// Items of a list do not say what they are.
pub fn with_kind(set: &Value) -> Value {
    let mut set = set.clone();
    json_patch::merge(&mut set, &json!({"apiVersion": "apps/v1", "kind": "StatefulSet"}));
    set
}

fn server_of(pod: &Value) -> Option<&str> {
    let labels = &pod["metadata"]["labels"];
    labels[label::SERVER_OF].as_str().filter(|_| labels[label::INJECT] != "false")
}

async fn status(client: &Client, cluster: &str, set: Value, pods: &Value) -> Status {
    let wanted = pods_of(&set);
    let there = each(pods).filter(|pod| server_of(pod) == Some(cluster));
    // By length first: `dkron-10` comes after `dkron-9`.
    let names: BTreeSet<_> = there.chain(&wanted).map(name).map(|name| (name.len(), name)).collect();
    let server = async |(_, called): (usize, &str)| {
        let pod = each(pods).find(|pod| name(pod) == called).cloned().unwrap_or_default();
        let state = match server_of(&pod) {
            Some(_) => Proxy::to_wrapper(client, &pod).get(path::STATE).await.map_err(|refusal| refusal.message),
            None => Err("it has none".into()),
        };
        let state = state.and_then(|state| serde_json::from_value(state).map_err(|_| "it tells no state".into()));
        Server { name: called.into(), pod, state }
    };
    let servers = join_all(names.into_iter().map(server)).await;
    let serving =
        servers.iter().filter_map(|server| Some((server, server.state.as_ref().ok().filter(|state| state.up)?)));
    let members = match serving.max_by_key(|(_, state)| state.leads) {
        Some((server, _)) => Proxy::to_dkron(client, &server.pod).get("/v1/members").await.ok(),
        None => None,
    };
    let members = members.and_then(|members| serde_json::from_value(members).ok());
    Status { title: format!("{}/{cluster}", client.default_namespace()), set, servers, members }
}
