//! Finds the leader of the cluster that a `jobs` command means.
//!
//! It first asks the server that has the label `dkron-ha.io/leader`, which is usually enough. If that one does not
//! confirm that it leads, it asks all servers at once, including those that are not injected, and takes the first that
//! does.

use std::io::{self, Write as _};

use anyhow::{Context as _, ensure};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use super::api_client::{PodProxy, list_in, list_servers};
use super::observe_health::may_be_opted_in;
use super::select::{default_candidates, find_clusters, select, strip_kind_prefix};
use crate::cli::terminal::output::stderr;
use crate::clusters::{NamespaceObjects, cluster_name};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::label;

/// Returns the leader of `cluster`, or else that of the only [candidate](default_candidates).
///
/// # Errors
/// Fails if the cluster cannot be found, or has no leader.
pub async fn find_leader_pod(client: &Client, cluster: Option<&str>) -> anyhow::Result<Pod> {
    let namespace = client.default_namespace();
    let Choice { name, sets, mut pods } = match cluster {
        Some(name) => {
            Choice { name: strip_kind_prefix(name).into(), sets: Vec::new(), pods: list_servers(client).await? }
        }
        None => find_default_cluster(client).await?,
    };
    // The label is only a hint, because a sidecar without access to the API server neither sets nor removes it.
    let labelled = pods.iter().find(|pod| cluster_name(pod) == Some(&name) && pod.metadata.is_leader()).cloned();
    // The labelled server is the last resort if it cannot be asked.
    let mut unconfirmed = None;
    if let Some(pod) = labelled {
        match ask(client, &pod).await {
            Some(true) => return Ok(pod),
            Some(false) => {}
            None => unconfirmed = Some(pod),
        }
    }

    // Servers that are not injected lack the label by which the others were listed.
    pods.extend(list_in(client, namespace, &format!("!{}", label::SERVER_OF)).await?);
    let clusters = find_clusters(NamespaceObjects { is_opted_in: true, sets: &sets, pods: &pods });
    let servers = select(Some(&name), clusters, &format!("running dkron cluster in namespace {namespace}"))?.servers;
    let status = format!("run `dkron-ha status -n {namespace} {name}` to see why");
    ensure!(!servers.is_empty(), "cluster {name} has no server; {status}");
    let others = servers.into_iter().filter(|pod| Some(*pod) != unconfirmed.as_ref());
    let mut answers: FuturesUnordered<_> =
        others.map(async |pod| (ask(client, pod).await == Some(true)).then(|| pod.clone())).collect();
    while let Some(answer) = answers.next().await {
        if let Some(leader) = answer {
            return Ok(leader);
        }
    }
    // The command's own request to that pod says why it does not answer.
    unconfirmed.clone().with_context(|| format!("cluster {name} has no leader; {status}"))
}

/// Whether the server leads. Returns `None` if its dkron cannot be asked, and its wrapper does not say that it leads.
async fn ask(client: &Client, pod: &Pod) -> Option<bool> {
    let dkron = PodProxy::to_dkron(client, pod);
    match dkron.is_leader().await {
        Ok(leads) => Some(leads),
        // A pod that has not answered in time has no wrapper that would.
        Err(error) if error.status == 0 || !pod.metadata.is_injected() => None,
        Err(_) => dkron.leads_according_to_wrapper().await.then_some(true),
    }
}

/// Tells the user which cluster a command is going to change.
///
/// # Errors
/// Fails if standard error cannot be written to.
pub fn announce_cluster(client: &Client, leader: &Pod) -> io::Result<()> {
    writeln!(stderr(), "Cluster: {}/{}", client.default_namespace(), cluster_name(leader).unwrap_or_default())
}

/// The name of a cluster, and the objects that were read to choose it.
struct Choice {
    name: String,
    sets: Vec<StatefulSet>,
    pods: Vec<Pod>,
}

async fn find_default_cluster(client: &Client) -> anyhow::Result<Choice> {
    let namespace = client.default_namespace();
    let (servers, sets, is_opted_in) =
        tokio::join!(list_servers(client), list_in(client, namespace, ""), may_be_opted_in(client, namespace));
    let servers = servers?;
    let sets = sets.context("cannot tell which clusters exist, so name the one that you mean")?;
    let clusters = find_clusters(NamespaceObjects { is_opted_in, sets: &sets, pods: &servers });
    let description = format!("dkron cluster in namespace {namespace}");
    ensure!(!clusters.is_empty(), "found no {description}; run `dkron-ha status -n {namespace}` to see why");
    let name = select(None, default_candidates(clusters), &description)?.name.to_owned();
    Ok(Choice { name, sets, pods: servers })
}
