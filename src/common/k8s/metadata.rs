//! Reads the metadata of any object or pod template, and the labels and annotations that dkron-ha puts there.

use k8s_openapi::Metadata;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::common::config::options::JobBackupMode;
use crate::common::names::{annotation, label};

pub fn find_by_name<'a, K: Metadata<Ty = ObjectMeta>>(objects: &'a [K], name: &str) -> Option<&'a K> {
    objects.iter().find(|object| object.metadata().name.as_deref() == Some(name))
}

pub trait MetadataExt {
    /// An object that was read from the API server always has a name.
    fn name(&self) -> &str;

    /// Empty for a cluster-scoped object.
    fn namespace(&self) -> &str;

    fn label(&self, key: &str) -> Option<&str>;

    fn annotation(&self, key: &str) -> Option<&str>;

    /// The owner that manages the object. A pod without one is a bare pod.
    fn controller(&self) -> Option<&OwnerReference>;

    /// The name of the StatefulSet that manages the pod.
    fn owning_set(&self) -> Option<&str> {
        self.controller().filter(|owner| owner.kind == "StatefulSet").map(|owner| &*owner.name)
    }

    fn is_terminating(&self) -> bool;

    /// Whether the webhook has injected the pod or StatefulSet.
    fn is_injected(&self) -> bool {
        self.label(label::INJECTED) == Some("true")
    }

    /// Whether the namespace has the label that opts it in.
    fn is_opted_in(&self) -> bool {
        self.label(label::INJECTION) == Some(label::INJECTION_ENABLED)
    }

    /// Whether the user has excluded the pod from injection.
    fn has_opted_out(&self) -> bool {
        self.label(label::INJECT) == Some("false")
    }

    /// The cluster of which the pod is a server. A server keeps this label when its StatefulSet opts out.
    fn server_of(&self) -> Option<&str> {
        self.label(label::SERVER_OF)
    }

    /// Whether the pod's sidecar has labelled it as the Raft leader.
    fn is_leader(&self) -> bool {
        self.label(label::LEADER) == Some("true")
    }

    /// Whether the server has known a leader at any time since its pod was created.
    fn has_seen_leader(&self) -> bool {
        self.annotation(annotation::FORMED) == Some("true")
    }

    /// Whether the server backs up its jobs. The webhook sets the annotation, and a user may change it.
    fn has_job_backup(&self) -> bool {
        self.annotation(annotation::JOB_BACKUP) == Some(JobBackupMode::Secret.text())
    }

    /// Whether `opt-out` has set the StatefulSet's update strategy to `OnDelete`, and has yet to put the real one back.
    fn is_rollout_held(&self) -> bool {
        self.annotation(annotation::HELD_STRATEGY).is_some()
    }

    fn revision(&self) -> Option<&str> {
        self.label(label::REVISION)
    }
}

impl MetadataExt for ObjectMeta {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.as_ref()?.get(key).map(String::as_str)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }

    fn controller(&self) -> Option<&OwnerReference> {
        self.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
    }

    fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}
