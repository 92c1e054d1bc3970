//! The three ways to make a pod go: an eviction, a deletion, and a rollout of its owner.

use anyhow::Context as _;
use hyper::Method;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use kube::{Api, Client};
use serde::de::IgnoredAny;
use serde_json::json;

use super::owners::{Manner, Rollout};
use super::steps::Node;
use crate::cli::cluster::api_client::{self, ApiError, ApiResult};

/// The status with which a PodDisruptionBudget refuses an eviction.
const TOO_MANY_REQUESTS: u16 = 429;

/// Says why the pod may not be evicted now. A rollout needs no eviction.
pub async fn find_refusal(client: &Client, node: &Node) -> Option<String> {
    if node.manner != Manner::Evict {
        return None;
    }
    let params = DeleteParams { dry_run: true, ..delete_params(node, None) };
    send_eviction(client, node, &params).await.err().map(|error| describe_refusal(node, &error))
}

/// Returns the reason if a budget does not allow it.
pub async fn evict(client: &Client, node: &Node, grace_seconds: Option<u32>) -> anyhow::Result<Option<String>> {
    match send_eviction(client, node, &delete_params(node, grace_seconds)).await {
        Err(error) if error.status == TOO_MANY_REQUESTS => Ok(Some(describe_refusal(node, &error))),
        result => result.map(|_| None).with_context(|| format!("cannot evict {}", node.pod)),
    }
}

pub async fn delete(client: &Client, node: &Node, grace_seconds: Option<u32>) -> anyhow::Result<()> {
    let (pods, params) = (Api::<Pod>::default_namespaced(client.clone()), delete_params(node, grace_seconds));
    pods.delete(&node.pod, &params).await.map(drop).with_context(|| format!("cannot delete {}", node.pod))
}

/// Does what `kubectl rollout restart` does. Tools that compare a workload with its manifest ignore this annotation.
pub async fn restart(client: &Client, rollout: &Rollout) -> anyhow::Result<()> {
    let (group, version, api_version) = ("apps".into(), "v1".into(), "apps/v1".into());
    let resource = ApiResource { group, version, api_version, kind: String::new(), plural: rollout.resource.into() };
    let annotations = json!({"kubectl.kubernetes.io/restartedAt": format!("{:.0}", Timestamp::now())});
    let patch = Patch::Merge(json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}));
    let params = PatchParams { field_manager: Some("kubectl-rollout".into()), ..PatchParams::default() };
    let workloads = Api::<DynamicObject>::default_namespaced_with(client.clone(), &resource);
    workloads
        .patch(&rollout.name, &params, &patch)
        .await
        .map(drop)
        .with_context(|| format!("cannot restart {}", rollout.name))
}

fn delete_params(node: &Node, grace_period_seconds: Option<u32>) -> DeleteParams {
    let preconditions = Some(Preconditions { uid: Some(node.uid.clone()), resource_version: None });
    DeleteParams { grace_period_seconds, preconditions, ..DeleteParams::default() }
}

async fn send_eviction(client: &Client, node: &Node, params: &DeleteParams) -> ApiResult<IgnoredAny> {
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", client.default_namespace(), node.pod);
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": node.pod}, "deleteOptions": params});
    api_client::send(client, Method::POST, &path, &eviction).await
}

fn describe_refusal(node: &Node, error: &ApiError) -> String {
    if error.status == TOO_MANY_REQUESTS {
        format!("a PodDisruptionBudget does not let {} go; add a replica, or relax the budget", node.pod)
    } else {
        format!("{} cannot be evicted: {error}", node.pod)
    }
}
