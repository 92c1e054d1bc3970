//! Finds the workload that a pod belongs to. Does no I/O.

use k8s_openapi::api::core::v1::Pod;

use crate::common::k8s::metadata::MetadataExt as _;

/// What creates a pod again after it is deleted. The order is that of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner<'a> {
    StatefulSet(&'a str),
    /// The pod is a bare pod.
    None,
    Deployment(&'a str),
    DaemonSet(&'a str),
    /// A controller that `kubectl rollout restart` does not support.
    Other {
        kind: &'a str,
        name: &'a str,
    },
}

impl<'a> Owner<'a> {
    /// Returns `None` for the pod of a Job, which ends by itself.
    pub fn of(pod: &'a Pod) -> Option<Self> {
        let Some(owner) = pod.metadata.controller() else { return Some(Self::None) };
        let (kind, name) = (&*owner.kind, &*owner.name);
        // A Deployment names its ReplicaSets after itself and the hash of their template.
        let hash = pod.metadata.label("pod-template-hash");
        let deployment = hash.and_then(|hash| name.strip_suffix(hash)?.strip_suffix('-'));
        match (&*owner.api_version, kind, deployment) {
            ("batch/v1", "Job", _) => None,
            ("apps/v1", "StatefulSet", _) => Some(Self::StatefulSet(name)),
            ("apps/v1", "DaemonSet", _) => Some(Self::DaemonSet(name)),
            ("apps/v1", "ReplicaSet", Some(deployment)) => Some(Self::Deployment(deployment)),
            _ => Some(Self::Other { kind, name }),
        }
    }

    /// The owner as kubectl names it, such as `statefulset/dkron`.
    pub fn reference(self) -> Option<String> {
        match self {
            Self::None => None,
            Self::StatefulSet(name) => Some(format!("statefulset/{name}")),
            Self::Deployment(name) => Some(format!("deployment/{name}")),
            Self::DaemonSet(name) => Some(format!("daemonset/{name}")),
            Self::Other { kind, name } => Some(format!("{}/{name}", kind.to_lowercase())),
        }
    }
}
