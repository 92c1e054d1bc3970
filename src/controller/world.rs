//! What there is in one namespace, as far as it matters here.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use crate::common::names::{label, object};

/// A namespace as it was read.
#[derive(Clone, Debug, Default)]
pub struct World {
    /// Its name.
    pub namespace: String,
    /// It carries the label that opts it in.
    pub opted_in: bool,
    /// StatefulSets that are stamped.
    pub sets: Vec<StatefulSet>,
    /// Others that have to do with dkron, each with the reason why it is not.
    pub unstamped: Vec<(StatefulSet, String)>,
    /// All pods of each set whose servers the controller replaces, by the set's uid; read before the sets were.
    pub rolling: BTreeMap<String, Vec<Pod>>,
    /// Pods that are injected, and not over.
    pub pods: Vec<Pod>,
    /// All Services, disruption budgets, bindings of roles and accounts, as JSON. Rights come last: in this order they go, and nobody is
    /// without them who may still need them.
    pub there: Vec<Value>,
    /// When this was.
    pub now: Timestamp,
}

impl World {
    /// Whether dkron pods of ours live here, or will again.
    pub fn is_inhabited(&self) -> bool {
        !self.sets.is_empty() || !self.pods.is_empty()
    }

    /// The object of this kind and name.
    pub fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.there.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
    }
}

/// Whether the controller made it.
pub fn is_ours(object: &Value) -> bool {
    object["metadata"]["labels"][label::MANAGED_BY] == object::CONTROLLER
}

/// The name of an object that was read: it always has one.
pub fn name(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}
