//! Finds the injected pod in which a dkron node runs.

use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use crate::cli::cluster::api_client::{ApiResult, PodProxy, list, list_in};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{label, path};
use crate::common::protocol::runs::RunActivity;
use crate::dkron::types::Member;
use crate::health::PodSummary;

/// Returns the pod of `member`. Looks in the cluster's namespace first, and then in all others if the user may list
/// their pods.
pub async fn find(client: &Client, member: &Member) -> ApiResult<Option<Pod>> {
    let local = list_in(client, client.default_namespace(), label::INJECTED).await?;
    if let Some(pod) = find_among(client, member, local, true).await {
        return Ok(Some(pod));
    }
    let all = list(client, "/api/v1/pods", label::INJECTED).await.unwrap_or_default();
    Ok(find_among(client, member, all, false).await)
}

/// Returns the pod that has both the member's address and its name, or whose wrapper confirms the node's name. An
/// address alone proves nothing, because pods share that of their host, and a node can advertise that of a Service.
/// `is_local` says that the `pods` are from the cluster's namespace.
async fn find_among(client: &Client, member: &Member, pods: Vec<Pod>, is_local: bool) -> Option<Pod> {
    for pod in pods {
        let Some(summary) = PodSummary::new(&pod) else { continue };
        let has_address = member.addr.is_some_and(|ip| summary.ips.contains(&ip));
        let has_name = summary.name == member.name;
        let is_the_node = match summary.wrapper_port {
            _ if has_address && has_name => true,
            Some(port) if has_address || (has_name && is_local) => {
                let wrapper = PodProxy::to_port(client, pod.metadata.namespace(), &summary.name, port);
                // The answer names the node whichever job is asked about.
                let activity = wrapper.get::<RunActivity>(&format!("{}any.job", path::RUNS)).await;
                activity.is_ok_and(|activity| activity.node.as_deref() == Some(&member.name))
            }
            _ => false,
        };
        if is_the_node {
            return Some(pod);
        }
    }
    None
}
