//! Finds the cluster that a `jobs` command means, and its leader.
//!
//! The choice must not depend on which clusters are running. Otherwise a command would write to another cluster while
//! its usual one is scaled to zero.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use super::api_client::{PodProxy, cluster_of, list_in, list_servers, select_cluster, strip_kind_prefix};
use super::observe_health::{cluster_names, mark_injected, may_be_opted_in};
use crate::common::config::options::Role;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::label;
use crate::injection::Profile;

/// Returns the leader of `cluster`. Without a name, that is the namespace's only injected cluster, or, if it has none,
/// its only plain one.
///
/// # Errors
/// Fails if the cluster cannot be found, or has no leader.
pub async fn find_leader_pod(client: &Client, cluster: Option<&str>) -> anyhow::Result<Pod> {
    let namespace = client.default_namespace();
    let (name, servers) = match cluster {
        Some(name) => (strip_kind_prefix(name).to_owned(), list_servers(client).await?),
        None => find_default_cluster(client).await?,
    };
    let is_member = |pod: &&Pod| cluster_of(pod) == Some(&name);
    if let Some(leader) = servers.iter().filter(is_member).find(|pod| pod.metadata.is_leader()) {
        return Ok(leader.clone());
    }
    let all = [servers, list_plain_servers(client).await?].concat();
    let status = format!("run `dkron-ha status -n {namespace} {name}` to see why");
    if cluster.is_some() {
        let running = all.iter().filter_map(cluster_of).collect();
        select_cluster(cluster, &running, &format!("running dkron cluster in namespace {namespace}"))?;
    }
    ensure!(all.iter().any(|pod| is_member(&pod)), "cluster {name} has no server; {status}");
    let plain: Vec<_> = all.iter().filter(is_member).filter(|pod| !pod.metadata.is_injected()).collect();
    let answers = join_all(plain.iter().map(async |pod| PodProxy::to_dkron(client, pod).is_leader().await)).await;
    let leader = plain.into_iter().zip(answers).find_map(|(pod, leads)| leads.then(|| pod.clone()));
    leader.with_context(|| format!("cluster {name} has no leader, or its pod lacks the leader label; {status}"))
}

/// Returns the cluster's name, and the result of [`list_servers`].
async fn find_default_cluster(client: &Client) -> anyhow::Result<(String, Vec<Pod>)> {
    let namespace = client.default_namespace();
    let (servers, sets, is_opted_in) =
        tokio::join!(list_servers(client), list_in(client, namespace, ""), may_be_opted_in(client, namespace));
    let servers = servers?;
    let mut sets: Vec<StatefulSet> = sets.context("cannot tell which clusters exist, so name the one that you mean")?;
    mark_injected(&mut sets, &servers, is_opted_in);
    let mut names = cluster_names(&sets, &servers);
    names.extend(servers.iter().filter_map(cluster_of));
    if names.is_empty() {
        names = plain_clusters(&sets);
    }
    let description = format!("dkron cluster in namespace {namespace}");
    ensure!(!names.is_empty(), "found no {description}; run `dkron-ha status -n {namespace}` to see why");
    Ok((select_cluster(None, &names, &description)?, servers))
}

fn plain_clusters(sets: &[StatefulSet]) -> BTreeSet<&str> {
    sets.iter().filter(|set| Profile::of_servers(set).is_some()).map(|set| set.metadata.name()).collect()
}

async fn list_plain_servers(client: &Client) -> anyhow::Result<Vec<Pod>> {
    let mut pods: Vec<Pod> = list_in(client, client.default_namespace(), &format!("!{}", label::SERVER_OF)).await?;
    pods.retain(|pod| {
        pod.metadata.owning_set().is_some() && Profile::of(pod).is_some_and(|it| it.role != Some(Role::Agent))
    });
    Ok(pods)
}
