//! The Service that routes to a cluster's Raft leader.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::ListParams;
use kube::{Api, Client};

use super::request::within;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// A correct Service has one slice for each IP family.
const MAX_SLICES: u32 = 10;

pub fn name(cluster: &str) -> String {
    format!("{cluster}-leader")
}

/// Reads the names of the pods to which the Service routes. Returns `None` if they cannot be read, or if an
/// endpoint is not a pod.
pub async fn read_endpoints(client: &Client, namespace: &str, cluster: &str) -> Option<BTreeSet<String>> {
    let api = Api::<EndpointSlice>::namespaced(client.clone(), namespace);
    let selection = ListParams::default().labels(&format!("kubernetes.io/service-name={}", name(cluster)));
    let slices = within(REQUEST_TIMEOUT, api.list(&selection.limit(MAX_SLICES))).await.ok()?.items;
    let endpoints = slices.into_iter().flat_map(|slice| slice.endpoints);
    let ready = endpoints.filter(|endpoint| endpoint.conditions.as_ref().and_then(|it| it.ready) != Some(false));
    ready.map(|endpoint| endpoint.target_ref?.name).collect()
}
