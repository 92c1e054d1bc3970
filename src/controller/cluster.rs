//! Finds the object for a cluster's Events, and the Services that a StatefulSet uses. Does no I/O.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource as _;

use crate::clusters::Cluster;
use crate::common::k8s::metadata::MetadataExt;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::join_service;

/// The object that a cluster's Events are attached to: the StatefulSet, or the first bare pod.
pub fn event_target(cluster: &Cluster<'_>) -> ObjectReference {
    match cluster.set() {
        Some(set) => set.object.object_ref(&()),
        None => cluster.servers.first().map(|pod| pod.object_ref(&())).unwrap_or_default(),
    }
}

/// The Services that a StatefulSet needs even without injection. Agents that are still injected join its servers.
pub fn services_used_by(set: &StatefulSet) -> impl Iterator<Item = String> {
    let cluster = set.template_metadata().and_then(MetadataExt::server_of);
    [set.headless_service().to_owned()].into_iter().chain(cluster.map(join_service))
}
